package controlplane

import (
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// arguments are a program's flags. A flag with several values is repeated.
type arguments map[string][]string

// additiveFlags combine extraArgs with their default values. Other flags are replaced.
var additiveFlags = []string{
	"authorization-mode", "controllers", "disable-admission-plugins", "enable-admission-plugins",
	"feature-gates",
}

var (
	urlFlags = regexp.MustCompile(
		`^(listen-.*-urls|.*advertise-.*-urls|etcd-servers(-overrides)?)$`,
	)
	urlHost = regexp.MustCompile(`://(\[[^\]]*\]|[^:/,;]*)`)
)

var (
	// plainValue allows a slash only after a letter or a digit, which rules out absolute paths.
	plainValue = regexp.MustCompile(`^([a-zA-Z0-9]/|[\w ,.:;=*+#\[\]-])*$`)
	// otherSlashes are those of a URL's scheme and of an IPv6 prefix, such as fd00::/108.
	otherSlashes = regexp.MustCompile(`\bhttps?://|::/\d+(,|$)`)
)

// isConfined reports whether a value, if a program takes it for a path, stays inside the program's
// working directory. That is empty, so the flag cannot name a file or a command, whatever it means.
func isConfined(value string) bool {
	return plainValue.MatchString(otherSlashes.ReplaceAllString(value, ",")) &&
		!strings.Contains(value, "..")
}

// merge adds the machine config's extraArgs. The programs run directly on the user's computer, so
// every address becomes the node's loopback address, and only confined values are passed on. Flags
// are not selected by name, because the programs should reject those that they do not know.
// The lab then finds a misspelled flag, and no list needs updating for each Kubernetes version.
func (a arguments) merge(extra map[string][]string, node netip.Addr) {
	for name, given := range extra {
		// A program splits "--name=value" at the first "=", which may be part of the name.
		key, _, _ := strings.Cut(name, "=")

		var values []string
		for _, value := range given {
			values = append(values, strings.TrimPrefix(name+"="+value, key+"="))
		}

		// Kubernetes accepts underscores in flag names.
		switch flag := strings.ReplaceAll(key, "_", "-"); {
		case flag == "bind-address" || flag == "advertise-address":
			a[key] = []string{node.String()}
		case slices.ContainsFunc(values, func(value string) bool { return !isConfined(value) }):
			// Left out. It is usually a path that exists only on a real node.
		case urlFlags.MatchString(flag):
			urls := urlHost.ReplaceAllString(strings.Join(values, ","), "://"+node.String())
			a[key] = []string{strings.Join(uniqueItems(urls), ",")}
		case slices.Contains(additiveFlags, key):
			a.add(key, values)
		default:
			a[key] = values
		}
	}
}

// add extends a flag whose value is a comma-separated list.
func (a arguments) add(key string, values []string) {
	items := uniqueItems(strings.Join(append(a[key], values...), ","))
	// The lab disables the webhook plugins, and a plugin cannot be both enabled and disabled.
	if key == "enable-admission-plugins" {
		items = slices.DeleteFunc(items, func(plugin string) bool {
			return strings.HasSuffix(plugin, "AdmissionWebhook")
		})
	}

	a[key] = []string{strings.Join(items, ",")}
}

// uniqueItems splits a comma-separated list and drops duplicates.
func uniqueItems(list string) (items []string) {
	for item := range strings.SplitSeq(list, ",") {
		if !slices.Contains(items, item) {
			items = append(items, item)
		}
	}

	return items
}

// list returns the flags as sorted "--name=value" arguments.
func (a arguments) list() []string {
	var list []string

	for _, key := range slices.Sorted(maps.Keys(a)) {
		for _, value := range a[key] {
			list = append(list, "--"+key+"="+value)
		}
	}

	return list
}
