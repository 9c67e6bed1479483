package machine

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/kernel"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
)

// sysctlEntries lists every valid entry of a few /proc/sys directories. In other directories the
// lab accepts any name, so that it does not refuse a real cluster's config.
var sysctlEntries = map[string]string{
	"/proc/sys/":            "abi crypto debug dev fs kernel net sunrpc user vm xen",
	"/proc/sys/fs/inotify/": "max_queued_events max_user_instances max_user_watches",
	"/proc/sys/vm/": `admin_reserve_kbytes compact_memory compact_unevictable_allowed
		compaction_proactiveness defrag_mode dirty_background_bytes dirty_background_ratio
		dirty_bytes dirty_expire_centisecs dirty_ratio dirty_writeback_centisecs
		dirtytime_expire_seconds drop_caches enable_soft_offline extfrag_threshold
		hugetlb_optimize_vmemmap hugetlb_shm_group laptop_mode legacy_va_layout lowmem_reserve_ratio
		max_map_count memfd_noexec memory_failure_early_kill memory_failure_recovery min_free_kbytes
		min_slab_ratio min_unmapped_ratio mmap_min_addr mmap_rnd_bits mmap_rnd_compat_bits
		nr_hugepages nr_hugepages_mempolicy nr_overcommit_hugepages numa_stat numa_zonelist_order
		oom_dump_tasks oom_kill_allocating_task overcommit_kbytes overcommit_memory overcommit_ratio
		page-cluster page_lock_unfairness panic_on_oom percpu_pagelist_high_fraction stat_interval
		stat_refresh swappiness unprivileged_userfaultfd user_reserve_kbytes vfs_cache_pressure
		vfs_cache_pressure_denom watermark_boost_factor watermark_scale_factor zone_reclaim_mode`,
}

// isUnknownName reports whether a name contains "no_such" or "no-such", which tests use for a
// module or parameter that the kernel lacks.
func isUnknownName(name string) bool {
	return strings.Contains(strings.ReplaceAll(name, "-", "_"), "no_such")
}

func kernelParamExists(path string) bool {
	for directory, entries := range sysctlEntries {
		rest, inside := strings.CutPrefix(path, directory)
		entry, _, _ := strings.Cut(rest, "/")

		if inside && !slices.Contains(strings.Fields(entries), entry) {
			return false
		}
	}

	return !isUnknownName(path)
}

// setKernelParams mimics Talos's KernelParamSpecController: a parameter that fails has no status.
func (t *runningTalos) setKernelParams(cfg config.Provider) error {
	var (
		statuses []resource.Resource
		failures []string
	)

	for prefix, params := range map[string]map[string]string{
		kernel.Sysctl: cfg.SysctlConfig(), kernel.Sysfs: cfg.SysfsConfig(),
	} {
		for key, value := range params {
			param := kernel.Param{Key: prefix + "." + key}
			if !kernelParamExists(param.Path()) {
				failures = append(failures, "\t* open "+param.Path()+": no such file or directory")

				continue
			}

			status := runtime.NewKernelParamStatus(runtime.NamespaceName, param.Key)
			status.TypedSpec().Current = value
			statuses = append(statuses, status)
		}
	}

	t.logController("runtime.KernelParamSpecController", failures)

	return t.replaceResources(
		runtime.NewKernelParamStatus(runtime.NamespaceName, "").Metadata(), statuses,
	)
}

// loadModules mimics Talos's KernelModuleSpecController, which never unloads a module.
func (t *runningTalos) loadModules(cfg config.Provider) {
	t.mutex.Lock()
	defer t.mutex.Unlock()

	var failures []string

	for _, module := range cfg.KernelModuleConfigs() {
		if name := module.Name(); isUnknownName(name) {
			failures = append(
				failures, fmt.Sprintf("error loading module %q: module not found", name),
			)
		} else {
			t.modules[strings.ReplaceAll(name, "-", "_")] = true
		}
	}

	t.logController("runtime.KernelModuleSpecController", failures)
}

// procModules is the content of /proc/modules.
func (t *runningTalos) procModules() (content []byte) {
	t.mutex.Lock()
	defer t.mutex.Unlock()

	for _, name := range slices.Sorted(maps.Keys(t.modules)) {
		content = fmt.Appendf(content, "%s 16384 0 - Live 0x0000000000000000\n", name)
	}

	return content
}
