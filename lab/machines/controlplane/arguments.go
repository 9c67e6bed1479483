package controlplane

import (
	"maps"
	"net/netip"
	"path/filepath"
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

// merge adds the machine config's extraArgs. The programs run directly on the user's computer, so
// every address becomes the node's loopback address, and paths on the node are left out.
func (a arguments) merge(extra map[string][]string, node netip.Addr) {
	for key, values := range extra {
		// Kubernetes accepts underscores in flag names.
		switch flag := strings.ReplaceAll(key, "_", "-"); {
		case flag == "bind-address" || flag == "advertise-address":
			a[key] = []string{node.String()}
		case urlFlags.MatchString(flag):
			urls := urlHost.ReplaceAllString(strings.Join(values, ","), "://"+node.String())
			a[key] = []string{strings.Join(uniqueItems(urls), ",")}
		case flag == "config-file" || slices.ContainsFunc(values, filepath.IsAbs):
			// Left out: the path exists only on a real node.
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
