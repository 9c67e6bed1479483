# A part of what record.ts prints for `maintenance`. The disk vdb has an MBR, and ext4 in vdb1.
- method: State.List
  request:
    namespace: runtime
    type: BlockDevices.block.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: loop0
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.814150471Z
          updated: 2027-01-04T19:42:44.813987911Z
        spec:
          yamlSpec: |
            type: disk
            major: 7
            minor: 0
            devicePath: /sys/devices/virtual/block/loop0
            generation: 1
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: loop1
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.814478919Z
          updated: 2027-01-04T19:42:44.814331719Z
        spec:
          yamlSpec: |
            type: disk
            major: 7
            minor: 1
            devicePath: /sys/devices/virtual/block/loop1
            generation: 1
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: loop2
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.814765639Z
          updated: 2027-01-04T19:42:44.814630983Z
        spec:
          yamlSpec: |
            type: disk
            major: 7
            minor: 2
            devicePath: /sys/devices/virtual/block/loop2
            generation: 1
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: loop3
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.815100743Z
          updated: 2027-01-04T19:42:44.814855495Z
        spec:
          yamlSpec: |
            type: disk
            major: 7
            minor: 3
            devicePath: /sys/devices/virtual/block/loop3
            generation: 1
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: loop4
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.815580231Z
          updated: 2027-01-04T19:42:44.815249479Z
        spec:
          yamlSpec: |
            type: disk
            major: 7
            minor: 4
            devicePath: /sys/devices/virtual/block/loop4
            generation: 1
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: loop5
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.815901767Z
          updated: 2027-01-04T19:42:44.815773511Z
        spec:
          yamlSpec: |
            type: disk
            major: 7
            minor: 5
            devicePath: /sys/devices/virtual/block/loop5
            generation: 1
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: loop6
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.816339271Z
          updated: 2027-01-04T19:42:44.816058183Z
        spec:
          yamlSpec: |
            type: disk
            major: 7
            minor: 6
            devicePath: /sys/devices/virtual/block/loop6
            generation: 1
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: loop7
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.816686151Z
          updated: 2027-01-04T19:42:44.816446279Z
        spec:
          yamlSpec: |
            type: disk
            major: 7
            minor: 7
            devicePath: /sys/devices/virtual/block/loop7
            generation: 1
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: vda
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.816968263Z
          updated: 2027-01-04T19:42:44.816833863Z
        spec:
          yamlSpec: |
            type: disk
            major: 98
            minor: 0
            devicePath: /sys/devices/platform/uml-blkdev.0/block/vda
            generation: 1
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: vdb
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.817190727Z
          updated: 2027-01-04T19:42:44.817064263Z
        spec:
          yamlSpec: |
            type: disk
            major: 98
            minor: 16
            devicePath: /sys/devices/platform/uml-blkdev.1/block/vdb
            generation: 1
    - resource:
        metadata:
          namespace: runtime
          type: BlockDevices.block.talos.dev
          id: vdb1
          version: "1"
          owner: block.DevicesController
          phase: running
          created: 2027-01-04T19:42:44.817419335Z
          updated: 2027-01-04T19:42:44.817340231Z
        spec:
          yamlSpec: |
            type: partition
            major: 98
            minor: 17
            partitionNumber: 1
            devicePath: /sys/devices/platform/uml-blkdev.1/block/vdb/vdb1
            generation: 1
            parent: vdb
- method: State.List
  request:
    namespace: runtime
    type: DiscoveredVolumes.block.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: DiscoveredVolumes.block.talos.dev
          id: loop0
          version: "1"
          owner: block.DiscoveryController
          phase: running
          created: 2027-01-04T19:42:45.115768135Z
          updated: 2027-01-04T19:42:45.115678279Z
        spec:
          yamlSpec: |
            dev_path: /dev/loop0
            type: disk
            device_path: /sys/devices/virtual/block/loop0
            offset: 0
            size: 79343616
            pretty_size: 79 MB
            sector_size: 512
            io_size: 512
            name: squashfs
            block_size: 131072
            filesystem_block_size: 131072
            probed_size: 79340247
    - resource:
        metadata:
          namespace: runtime
          type: DiscoveredVolumes.block.talos.dev
          id: vda
          version: "1"
          owner: block.DiscoveryController
          phase: running
          created: 2027-01-04T19:42:45.108328007Z
          updated: 2027-01-04T19:42:45.108234823Z
        spec:
          yamlSpec: |
            dev_path: /dev/vda
            type: disk
            device_path: /sys/devices/platform/uml-blkdev.0/block/vda
            offset: 0
            size: 21474836480
            pretty_size: 22 GB
            sector_size: 512
            io_size: 512
            name: ""
    - resource:
        metadata:
          namespace: runtime
          type: DiscoveredVolumes.block.talos.dev
          id: vdb
          version: "1"
          owner: block.DiscoveryController
          phase: running
          created: 2027-01-04T19:42:45.113722951Z
          updated: 2027-01-04T19:42:45.113635399Z
        spec:
          yamlSpec: |
            dev_path: /dev/vdb
            type: disk
            device_path: /sys/devices/platform/uml-blkdev.1/block/vdb
            offset: 0
            size: 8589934592
            pretty_size: 8.6 GB
            sector_size: 512
            io_size: 512
            name: ""
