# Selects the Intel NIC by its driver, as shown by `talosctl get links -o yaml`.
apiVersion: v1alpha1
kind: LinkAliasConfig
name: lan
selector:
  match: link.driver == "e1000e"
