# Hardware models for `npm run lab -- --hardware <hostname>=<model>`. Each lists the specs that
# `talosctl get` returns, by resource type and ID.

# The default model. The simulator adds an NVMe, a SATA and a virtio disk.
plain:
  resources:
    links:
      eth0: { type: ether, linkState: true }

# An Intel NUC that boots from a USB stick. The first of its two NVMe disks holds Longhorn data.
nuc:
  resources:
    systeminformation:
      systeminformation:
        manufacturer: Intel(R) Client Systems
        productName: NUC13ANHi5
        serialnumber: GEAN31500A1B
    processors:
      CPU-0:
        socket: U3E1
        manufacturer: Intel(R) Corporation
        productName: 13th Gen Intel(R) Core(TM) i5-1340P
        coreCount: 12
        threadCount: 16
    memorymodules:
      Controller0-ChannelA-DIMM0: { sizeMiB: 16384, manufacturer: Crucial }
      Controller1-ChannelA-DIMM0: { sizeMiB: 16384, manufacturer: Crucial }
    disks:
      nvme0n1:
        dev_path: /dev/nvme0n1
        size: 2000398934016
        pretty_size: 2.0 TB
        transport: nvme
        model: CT2000P3PSSD8
        serial: 2326E6E0C1D4
        wwid: eui.00a075012326e6e0
      nvme1n1:
        dev_path: /dev/nvme1n1
        size: 500107862016
        pretty_size: 500 GB
        transport: nvme
        model: Samsung SSD 980 500GB
        serial: S64DNL0T824555N
        wwid: eui.002538d8214189c3
      sda:
        dev_path: /dev/sda
        size: 30752636928
        pretty_size: 31 GB
        transport: usb
        model: Ultra Fit
        serial: 4C530001140527109321
    discoveredvolumes:
      nvme0n1: { type: disk, name: gpt }
      nvme0n1p1:
        type: partition
        parent: nvme0n1
        name: xfs
        partition_index: 1
        offset: 1048576
        size: 2000397795328
        partition_label: longhorn
        partition_uuid: 5b1f7c52-90d3-4e0a-8c61-7a2e4d9f3b10
      nvme1n1: { type: disk }
      sda: { type: disk, name: iso9660, label: TALOS_V1_13_3 }
    links:
      enp86s0:
        type: ether
        hardwareAddr: "48:21:0b:3a:5c:01"
        permanentAddr: "48:21:0b:3a:5c:01"
        linkState: true
        speedMbit: 2500
        driver: igc
        product: Ethernet Controller I226-V
    pcidevices:
      0000:00:02.0:
        class_id: "0x03"
        subclass_id: "0x00"
        vendor_id: "0x8086"
        product_id: "0xa7a0"
        product: "Raptor Lake-P [Iris Xe Graphics]"
      0000:56:00.0:
        class_id: "0x02"
        subclass_id: "0x00"
        vendor_id: "0x8086"
        product_id: "0x125c"
        product: Ethernet Controller I226-V
        driver: igc

# A mini PC with an AMD GPU and Windows preinstalled.
ryzen:
  resources:
    systeminformation:
      systeminformation: { manufacturer: AZW, productName: SER, serialnumber: SER5800H2203 }
    processors:
      CPU-0:
        socket: FP6
        manufacturer: "Advanced Micro Devices, Inc."
        productName: AMD Ryzen 7 5800H with Radeon Graphics
        coreCount: 8
        threadCount: 16
    memorymodules:
      P0_CHANNEL_A-DIMM_0: { sizeMiB: 16384 }
      P0_CHANNEL_B-DIMM_0: { sizeMiB: 16384 }
    disks:
      nvme0n1:
        dev_path: /dev/nvme0n1
        size: 512110190592
        pretty_size: 512 GB
        transport: nvme
        model: KINGSTON OM8PGP4512Q-A0
        serial: 50026B76856F1A9C
        wwid: eui.0026b76856f1a9c5
    discoveredvolumes:
      nvme0n1: { type: disk, name: gpt }
      nvme0n1p1:
        type: partition
        parent: nvme0n1
        name: vfat
        partition_index: 1
        offset: 1048576
        size: 104857600
        partition_label: EFI system partition
        partition_uuid: c3a81e07-2f6b-4d95-b0e4-19d7f5a6c821
      nvme0n1p2:
        type: partition
        parent: nvme0n1
        partition_index: 2
        offset: 105906176
        size: 16777216
        partition_label: Microsoft reserved partition
        partition_uuid: 8e4d2b69-71ac-4f38-9d50-e6b3c0a7f412
      nvme0n1p3:
        type: partition
        parent: nvme0n1
        partition_index: 3
        offset: 122683392
        size: 511987122176
        partition_label: Basic data partition
        partition_uuid: 1d97f0c4-5e3a-4b82-a7f6-40c8e2b5d933
    links:
      enp1s0:
        type: ether
        hardwareAddr: "7c:83:34:b8:20:7e"
        permanentAddr: "7c:83:34:b8:20:7e"
        linkState: true
        speedMbit: 1000
        driver: r8169
        product: RTL8111/8168/8411 PCI Express Gigabit Ethernet Controller
    pcidevices:
      0000:01:00.0:
        class_id: "0x02"
        subclass_id: "0x00"
        vendor_id: "0x10ec"
        product_id: "0x8168"
        product: RTL8111/8168/8411 PCI Express Gigabit Ethernet Controller
        driver: r8169
      0000:04:00.0:
        class_id: "0x03"
        subclass_id: "0x00"
        vendor_id: "0x1002"
        product_id: "0x1638"
        product: "Cezanne [Radeon Vega Series / Radeon Vega Mobile Series]"

# A Raspberry Pi 4 with Talos on its SD card. It reports no processor or memory details.
rpi:
  installed: /dev/mmcblk0
  schematic: "overlay: { image: siderolabs/sbc-raspberrypi, name: rpi_generic }"
  resources:
    disks:
      mmcblk0:
        dev_path: /dev/mmcblk0
        size: 63864569856
        pretty_size: 64 GB
        transport: mmc
        model: SD64G
        serial: "0x5b2d7a11"
      sda:
        dev_path: /dev/sda
        size: 1000204886016
        pretty_size: 1.0 TB
        transport: usb
        model: Portable SSD T7
        serial: S5SXNS0R701212V
    discoveredvolumes:
      sda: { type: disk }
    links:
      end0:
        type: ether
        hardwareAddr: "dc:a6:32:0f:11:42"
        permanentAddr: "dc:a6:32:0f:11:42"
        linkState: true
        speedMbit: 1000
        driver: bcmgenet
    pcidevices:
      0000:00:00.0:
        class_id: "0x06"
        subclass_id: "0x04"
        vendor_id: "0x14e4"
        product_id: "0x2711"
        product: BCM2711 PCIe Bridge
      0000:01:00.0:
        class_id: "0x0c"
        subclass_id: "0x03"
        vendor_id: "0x1106"
        product_id: "0x3483"
        product: VL805/806 xHCI USB 3.0 Controller
        driver: xhci_hcd
