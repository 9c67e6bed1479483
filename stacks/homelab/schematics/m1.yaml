# An M1 Mac. Talos runs on Apple silicon only in a virtual machine (UTM or QEMU), so it needs no
# microcode. The guest agent lets the host shut it down cleanly.
customization:
  extraKernelArgs:
    - console=ttyAMA0 # the virtual machine's serial console
  systemExtensions:
    officialExtensions:
      - siderolabs/qemu-guest-agent
