package factory_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"phoebe.dev/lab/machines/factory"
)

// kernelArgsID is the ID of the schematic with extraKernelArgs [noapic, nolapic].
const kernelArgsID = "9cba8e32753f91a16c1837ab8abf356af021706ef284aef07380780177d9a06c"

// The expected IDs come from the real Image Factory.
func TestSchematicIDsMatchImageFactory(t *testing.T) {
	const (
		empty      = "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba"
		meta       = "d308a2a5ee2277bed5fbaa104fcbc8d59122abfa737df987a95b4ca763459a7f"
		overlay    = "ee21ef4a5ef808a9b7484cc0dda0f25075021691c8c09a276591eedb638ea1f9"
		secureBoot = "fa8e05f142a851d3ee568eb0a8e5841eaf6b0ebc8df9a63df16ac5ed2c04f3e6"
		diskImage  = "92833e9ddd9bb9e11b2464fa5525429f01866306d52ebd882ee08d7918f6d1ea"
	)

	f := &factory.Factory{Dir: t.TempDir()}

	for text, id := range map[string]string{
		`{}`:                                     empty,
		`customization: {"extraKernelArgs": []}`: empty,
		`customization: {bootloader: none}`:      empty,
		`customization: {extraKernelArgs: [noapic, nolapic], systemExtensions: {}}`:   kernelArgsID,
		`{"customization": {"meta": [{"key": 0xa, "value": "foo"}]}}`:                 meta,
		`{"overlay": {"name": "rpi_generic", "image": "siderolabs/sbc-raspberrypi"}}`: overlay,
		`{"customization":{"secureboot": {"includeWellKnownCertificates": true}}}`:    secureBoot,
		`{"customization":{"diskImage": {"sectorSize": 4096}}}`:                       diskImage,
	} {
		found, err := f.Submit(text)
		require.NoError(t, err, text)
		require.Equal(t, id, found, text)
	}

	for _, text := range []string{
		"[1]", "customization: [", "customisation: {}", "owner: me",
		"customization: {meta: [{key: 256, value: a}]}",
		"customization: {systemExtensions: {officialExtensions: [siderolabs/zfs, siderolabs/zfs]}}",
	} {
		_, err := f.Submit(text)
		require.Error(t, err, text)
	}
}

func TestHTTPAPIServesSchematicsAndExtensions(t *testing.T) {
	server := httptest.NewServer((&factory.Factory{Dir: t.TempDir()}).Handler())
	t.Cleanup(server.Close)

	send := func(method, path, body string) (int, string) {
		request, err := http.NewRequestWithContext(
			t.Context(), method, server.URL+path, strings.NewReader(body),
		)
		require.NoError(t, err)
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)

		defer response.Body.Close()

		text, err := io.ReadAll(response.Body)
		require.NoError(t, err)

		return response.StatusCode, string(text)
	}

	for _, test := range []struct {
		method, path, body string
		status             int
		response           string
	}{
		{
			"POST", "/schematics", "customization: {extraKernelArgs: [noapic, nolapic]}",
			http.StatusCreated, kernelArgsID,
		},
		{
			"GET", "/schematics/" + kernelArgsID, "", http.StatusOK,
			"customization:\n    extraKernelArgs:\n        - noapic\n        - nolapic\n",
		},
		{
			"GET", "/schematics/" + strings.Repeat("a", 64), "", http.StatusNotFound,
			"schematic not found",
		},
		{"GET", "/schematics/..%2f..%2fsecret", "", http.StatusNotFound, "schematic not found"},
		{"POST", "/schematics", "customisation: {}", http.StatusBadRequest, "customisation"},
		{"POST", "/schematics", "", http.StatusBadRequest, "EOF"},
		{
			"GET", "/version/v1.13.0/extensions/official", "", http.StatusOK,
			`"name":"siderolabs/iscsi-tools"`,
		},
		{"GET", "/version/v1.9.9/extensions/official", "", http.StatusNotFound, "not available"},
	} {
		status, response := send(test.method, test.path, test.body)
		require.Equal(t, test.status, status, test.path)
		require.Contains(t, response, test.response, test.path)
	}
}

func TestOnlyValidInstallerImagesCanBePulled(t *testing.T) {
	f := &factory.Factory{Dir: t.TempDir(), Host: "127.0.0.1:20000"}
	good, err := f.Submit("customization: {systemExtensions: " +
		"{officialExtensions: [siderolabs/iscsi-tools, siderolabs/i915]}}")
	require.NoError(t, err)
	bad, err := f.Submit(
		"customization: {systemExtensions: {officialExtensions: [siderolabs/amdgpus]}}",
	)
	require.NoError(t, err)

	metal, secureBoot := f.Host+"/metal-installer/", f.Host+"/installer-secureboot/"

	for ref, problem := range map[string]string{
		metal + good + ":v1.13.3":                "",
		secureBoot + good + ":v1.13.3":           "",
		metal + good + ":v1.14.0-rc.1":           "",
		metal + good + ":v1.13.99":               "manifest unknown",
		metal + good + ":v1.11.0":                "manifest unknown",
		metal + good + ":v1.99.3":                "",
		metal + bad + ":v1.99.3":                 "",
		metal + bad + ":v1.13.3":                 `"siderolabs/amdgpus" is not available`,
		metal + good[:63] + "x" + ":v1.13.3":     "schematic not found",
		f.Host + "/imager/" + good + ":v1.13.3":  "name unknown",
		"ghcr.io/siderolabs/installer:v1.13.0":   "",
		"ghcr.io/siderolabs/installer:v0.1.0":    "manifest unknown",
		"registry.k8s.io/kube-apiserver:v1.36.3": "",
	} {
		if err := f.CheckPull(ref); problem == "" {
			require.NoError(t, err, ref)
		} else {
			require.ErrorContains(t, err, problem, ref)
		}
	}

	var found []string
	for _, extension := range f.Extensions(good, "v1.13.3") {
		found = append(found, extension.Name)
	}

	require.Equal(t, []string{"i915", "iscsi-tools"}, found)
	require.Empty(t, f.Extensions("unknown", "v1.13.3"))
}
