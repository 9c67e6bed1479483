# Selects the virtual NIC by its driver, as shown by `talosctl get links -o yaml`.
apiVersion: v1alpha1
kind: LinkAliasConfig
name: lan
selector:
  match: link.driver == "virtio_net"
