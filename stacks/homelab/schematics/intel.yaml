# An Intel CPU, with its integrated GPU for transcoding.
customization:
  systemExtensions:
    officialExtensions:
      - siderolabs/intel-ucode
      - siderolabs/i915
