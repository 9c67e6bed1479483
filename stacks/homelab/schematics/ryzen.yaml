# An AMD Ryzen CPU with an integrated GPU, and a Realtek NIC that needs extra firmware.
customization:
  systemExtensions:
    officialExtensions:
      - siderolabs/amd-ucode
      - siderolabs/amdgpu
      - siderolabs/realtek-firmware
