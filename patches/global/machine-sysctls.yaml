machine:
  sysctls:
    # Raise the inotify limits for Flux, log collectors and development tools.
    fs.inotify.max_user_instances: "8192"
    fs.inotify.max_user_watches: "1048576"
    # Larger socket buffers for QUIC, and for NFS on fast links.
    net.core.rmem_max: "67108864"
    net.core.wmem_max: "67108864"
