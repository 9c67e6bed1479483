# The Image Factory schematic of the stack `phoebe`. It is for a home lab: mitigations=off and
# security=none trade security for speed.
customization:
  extraKernelArgs:
    - amd_iommu=on # PCI passthrough
    - iommu=pt
    - mitigations=off # no CPU vulnerability mitigations
    - security=none # no Linux security module
  systemExtensions:
    officialExtensions:
      - siderolabs/amdgpu
      - siderolabs/amd-ucode
      - siderolabs/nfsrahead
