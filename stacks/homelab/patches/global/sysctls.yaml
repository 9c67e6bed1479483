apiVersion: v1alpha1
kind: SysctlConfig
params:
  # Raise the inotify limits for Flux, log collectors and development tools.
  fs.inotify.max_user_instances: "8192"
  fs.inotify.max_user_watches: "1048576"
