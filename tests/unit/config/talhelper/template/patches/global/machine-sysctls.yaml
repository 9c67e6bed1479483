machine:
  sysctls:
    fs.inotify.max_user_watches: "1048576" # a ${comment} is no text
    net.core.rmem_max: "7500000"
