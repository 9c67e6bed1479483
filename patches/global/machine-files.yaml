# Default mount options for NFS volumes.
machine:
  files:
    - path: /etc/nfsmount.conf
      op: overwrite
      permissions: 0o644
      content: |
        [ NFSMount_Global_Options ]
        nfsvers=4.2
        hard=True
        nconnect=8
        noatime=True
