# An example extension. The lab's simulated machines do not need it.
customization:
  systemExtensions:
    officialExtensions:
      - siderolabs/qemu-guest-agent
