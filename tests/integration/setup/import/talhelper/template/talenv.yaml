# renovate: datasource=docker depName=ghcr.io/siderolabs/installer
talosVersion: v1.13.3
# renovate: datasource=docker depName=ghcr.io/siderolabs/kubelet
kubernetesVersion: v1.36.3
