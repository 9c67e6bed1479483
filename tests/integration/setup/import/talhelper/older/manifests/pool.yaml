apiVersion: v1alpha1
kind: RawVolumeConfig
name: pool
provisioning:
  diskSelector:
    match: system_disk
  minSize: 100GiB
  maxSize: 100GiB
