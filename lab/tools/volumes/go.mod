// Go allows the import of Talos's internal packages only below this path. The workspace supplies
// the dependencies, in the versions of the lab's talosctl.
module github.com/siderolabs/talos/internal/app/machined/pkg/controllers/block/phoebe

go 1.27.0
