machine:
  sysctls:
    fs.inotify.max_user_watches: "1048576" # a ${variable} in a comment is not substituted
    net.core.rmem_max: "7500000"
