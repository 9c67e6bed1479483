- method: MachineService.Version
  request: {}
  responses:
    - messages:
        - version:
            tag: v1.14.1
            sha: undefined
            goVersion: go1.26.8
            os: linux
            arch: amd64
          platform:
            name: metal
            mode: metal
- method: State.List
  request:
    namespace: hardware
    type: MemoryModules.hardware.talos.dev
  responses:
    - resource:
        metadata:
          namespace: hardware
          type: MemoryModules.hardware.talos.dev
          id: UNKNOWN
          version: "1"
          owner: hardware.SystemInfoController
          phase: running
          created: 2027-01-02T05:31:47.677526437Z
          updated: 2027-01-02T05:31:47.677385893Z
        spec:
          yamlSpec: |
            sizeMiB: 2541
            manufacturer: UNKNOWN
- method: State.List
  request:
    namespace: hardware
    type: PCIDevices.hardware.talos.dev
  responses: []
- method: State.List
  request:
    namespace: hardware
    type: Processors.hardware.talos.dev
  responses: []
- method: State.List
  request:
    namespace: hardware
    type: SystemInformations.hardware.talos.dev
  responses:
    - resource:
        metadata:
          namespace: hardware
          type: SystemInformations.hardware.talos.dev
          id: systeminformation
          version: "1"
          owner: hardware.SystemInfoController
          phase: running
          created: 2027-01-02T05:31:47.676950437Z
          updated: 2027-01-02T05:31:47.676851365Z
        spec:
          yamlSpec: |
            manufacturer: Example
            productName: Mini PC
            serialnumber: PC77310c
            uuid: 5f1c2a9e-41d7-4b38-9c55-7d20aa31000c
            wakeUpType: Reserved
- method: State.List
  request:
    namespace: network
    type: AddressStatuses.net.talos.dev
  responses:
    - resource:
        metadata:
          namespace: network
          type: AddressStatuses.net.talos.dev
          id: lo/127.0.0.1/8
          version: "1"
          owner: network.AddressStatusController
          phase: running
          created: 2027-01-02T05:31:46.726505637Z
          updated: 2027-01-02T05:31:46.726395301Z
        spec:
          yamlSpec: |
            address: 127.0.0.1/8
            linkIndex: 1
            linkName: lo
            family: inet4
            scope: host
            flags: permanent
            priority: 0
    - resource:
        metadata:
          namespace: network
          type: AddressStatuses.net.talos.dev
          id: lo/::1/128
          version: "1"
          owner: network.AddressStatusController
          phase: running
          created: 2027-01-02T05:31:47.120933797Z
          updated: 2027-01-02T05:31:47.120660133Z
        spec:
          yamlSpec: |
            address: ::1/128
            linkIndex: 1
            linkName: lo
            family: inet6
            scope: host
            flags: permanent
            priority: 0
    - resource:
        metadata:
          namespace: network
          type: AddressStatuses.net.talos.dev
          id: vec0/10.5.0.12/24
          version: "1"
          owner: network.AddressStatusController
          phase: running
          created: 2027-01-02T05:31:47.374285221Z
          updated: 2027-01-02T05:31:47.363508901Z
        spec:
          yamlSpec: |
            address: 10.5.0.12/24
            linkIndex: 3
            linkName: vec0
            family: inet4
            scope: global
            flags: permanent
            priority: 1024
    - resource:
        metadata:
          namespace: network
          type: AddressStatuses.net.talos.dev
          id: vec0/fe80::5054:ff:fe05:c/64
          version: "2"
          owner: network.AddressStatusController
          phase: running
          created: 2027-01-02T05:31:47.121285029Z
          updated: 2027-01-02T05:31:48.426928037Z
        spec:
          yamlSpec: |
            address: fe80::5054:ff:fe05:c/64
            linkIndex: 3
            linkName: vec0
            family: inet6
            scope: link
            flags: permanent
            priority: 0
- method: State.List
  request:
    namespace: network
    type: LinkStatuses.net.talos.dev
  responses:
    - resource:
        metadata:
          namespace: network
          type: LinkStatuses.net.talos.dev
          id: dummy0
          version: "1"
          owner: network.LinkStatusController
          phase: running
          created: 2027-01-02T05:31:46.953436325Z
          updated: 2027-01-02T05:31:46.953220517Z
        spec:
          yamlSpec: |
            index: 2
            type: ether
            linkIndex: 0
            flags: BROADCAST,NOARP
            hardwareAddr: ca:01:20:91:93:e5
            permanentAddr: ""
            broadcastAddr: ff:ff:ff:ff:ff:ff
            mtu: 1500
            queueDisc: noop
            operationalState: down
            kind: dummy
            slaveKind: ""
            driver: dummy
            driverVersion: 7.2.13
            linkState: false
            port: Other
            duplex: Unknown
    - resource:
        metadata:
          namespace: network
          type: LinkStatuses.net.talos.dev
          id: lo
          version: "1"
          owner: network.LinkStatusController
          phase: running
          created: 2027-01-02T05:31:46.952798373Z
          updated: 2027-01-02T05:31:46.952285861Z
        spec:
          yamlSpec: |
            index: 1
            type: loopback
            linkIndex: 0
            flags: UP,LOOPBACK,RUNNING,LOWER_UP
            hardwareAddr: '00:00:00:00:00:00'
            permanentAddr: ""
            broadcastAddr: '00:00:00:00:00:00'
            mtu: 65536
            queueDisc: noqueue
            operationalState: unknown
            kind: ""
            slaveKind: ""
            linkState: true
            port: Other
            duplex: Unknown
    - resource:
        metadata:
          namespace: network
          type: LinkStatuses.net.talos.dev
          id: vec0
          version: "2"
          owner: network.LinkStatusController
          phase: running
          created: 2027-01-02T05:31:46.964539557Z
          updated: 2027-01-02T05:31:47.055597477Z
        spec:
          yamlSpec: |
            index: 3
            type: ether
            linkIndex: 0
            flags: UP,BROADCAST,RUNNING,MULTICAST,LOWER_UP
            hardwareAddr: 52:54:00:05:00:0c
            permanentAddr: 52:54:00:05:00:0c
            broadcastAddr: ff:ff:ff:ff:ff:ff
            mtu: 1500
            queueDisc: pfifo_fast
            operationalState: unknown
            kind: ""
            slaveKind: ""
            busPath: uml-vector.0
            driver: uml-vector
            driverVersion: 7.2.13
            linkState: true
            port: Other
            duplex: Unknown
- method: State.List
  request:
    namespace: network
    type: ResolverStatuses.net.talos.dev
  responses:
    - resource:
        metadata:
          namespace: network
          type: ResolverStatuses.net.talos.dev
          id: resolvers
          version: "2"
          owner: network.ResolverSpecController
          phase: running
          created: 2027-01-02T05:31:46.460336549Z
          updated: 2027-01-02T05:31:47.321438117Z
        spec:
          yamlSpec: |
            dnsServers:
                - 10.5.0.1
            nameServers:
                - addr: 10.5.0.1
                  protocol: Do53
                  tlsServerName: ""
            searchDomains: []
- method: State.List
  request:
    namespace: network
    type: RouteStatuses.net.talos.dev
  responses:
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: inet4//10.5.0.0/24/1024
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:47.357017765Z
          updated: 2027-01-02T05:31:47.356848037Z
        spec:
          yamlSpec: |
            family: inet4
            dst: 10.5.0.0/24
            src: 10.5.0.12
            gateway: ""
            outLinkIndex: 3
            outLinkName: vec0
            table: main
            priority: 1024
            scope: link
            type: unicast
            flags: ""
            protocol: kernel
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: inet4/10.5.0.1//1024
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:47.674211493Z
          updated: 2027-01-02T05:31:47.674098341Z
        spec:
          yamlSpec: |
            family: inet4
            dst: ""
            src: 10.5.0.12
            gateway: 10.5.0.1
            outLinkIndex: 3
            outLinkName: vec0
            table: main
            priority: 1024
            scope: global
            type: unicast
            flags: ""
            protocol: boot
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: local/inet4//10.5.0.12/32/0
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:47.357209253Z
          updated: 2027-01-02T05:31:47.357077413Z
        spec:
          yamlSpec: |
            family: inet4
            dst: 10.5.0.12/32
            src: 10.5.0.12
            gateway: ""
            outLinkIndex: 3
            outLinkName: vec0
            table: local
            priority: 0
            scope: host
            type: local
            flags: ""
            protocol: kernel
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: local/inet4//10.5.0.255/32/0
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:47.357365157Z
          updated: 2027-01-02T05:31:47.357249189Z
        spec:
          yamlSpec: |
            family: inet4
            dst: 10.5.0.255/32
            src: 10.5.0.12
            gateway: ""
            outLinkIndex: 3
            outLinkName: vec0
            table: local
            priority: 0
            scope: link
            type: broadcast
            flags: ""
            protocol: kernel
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: local/inet4//127.0.0.0/8/0
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:47.115656357Z
          updated: 2027-01-02T05:31:47.115529125Z
        spec:
          yamlSpec: |
            family: inet4
            dst: 127.0.0.0/8
            src: 127.0.0.1
            gateway: ""
            outLinkIndex: 1
            outLinkName: lo
            table: local
            priority: 0
            scope: host
            type: local
            flags: ""
            protocol: kernel
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: local/inet4//127.0.0.1/32/0
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:46.685397157Z
          updated: 2027-01-02T05:31:46.685262757Z
        spec:
          yamlSpec: |
            family: inet4
            dst: 127.0.0.1/32
            src: 127.0.0.1
            gateway: ""
            outLinkIndex: 1
            outLinkName: lo
            table: local
            priority: 0
            scope: host
            type: local
            flags: ""
            protocol: kernel
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: local/inet4//127.255.255.255/32/0
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:47.116163493Z
          updated: 2027-01-02T05:31:47.116067493Z
        spec:
          yamlSpec: |
            family: inet4
            dst: 127.255.255.255/32
            src: 127.0.0.1
            gateway: ""
            outLinkIndex: 1
            outLinkName: lo
            table: local
            priority: 0
            scope: link
            type: broadcast
            flags: ""
            protocol: kernel
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: local/lo/inet6//::1/128/0
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:47.116631717Z
          updated: 2027-01-02T05:31:47.116536997Z
        spec:
          yamlSpec: |
            family: inet6
            dst: ::1/128
            src: ""
            gateway: ""
            outLinkIndex: 1
            outLinkName: lo
            table: local
            priority: 0
            scope: global
            type: local
            flags: ""
            protocol: kernel
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: local/vec0/inet6//fe80::5054:ff:fe05:c/128/0
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:48.428986533Z
          updated: 2027-01-02T05:31:48.428879525Z
        spec:
          yamlSpec: |
            family: inet6
            dst: fe80::5054:ff:fe05:c/128
            src: ""
            gateway: ""
            outLinkIndex: 3
            outLinkName: vec0
            table: local
            priority: 0
            scope: global
            type: local
            flags: ""
            protocol: kernel
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: local/vec0/inet6//ff00::/8/256
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:47.116747685Z
          updated: 2027-01-02T05:31:47.116663205Z
        spec:
          yamlSpec: |
            family: inet6
            dst: ff00::/8
            src: ""
            gateway: ""
            outLinkIndex: 3
            outLinkName: vec0
            table: local
            priority: 256
            scope: global
            type: multicast
            flags: ""
            protocol: kernel
    - resource:
        metadata:
          namespace: network
          type: RouteStatuses.net.talos.dev
          id: vec0/inet6//fe80::/64/256
          version: "1"
          owner: network.RouteStatusController
          phase: running
          created: 2027-01-02T05:31:47.116412837Z
          updated: 2027-01-02T05:31:47.116195749Z
        spec:
          yamlSpec: |
            family: inet6
            dst: fe80::/64
            src: ""
            gateway: ""
            outLinkIndex: 3
            outLinkName: vec0
            table: main
            priority: 256
            scope: global
            type: unicast
            flags: ""
            protocol: kernel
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
          created: 2027-01-02T05:31:46.576079013Z
          updated: 2027-01-02T05:31:46.575848101Z
        spec:
          yamlSpec: |
            dev_path: /dev/loop0
            type: disk
            device_path: /sys/devices/virtual/block/loop0
            offset: 0
            size: 73498624
            pretty_size: 74 MB
            sector_size: 512
            io_size: 512
            name: squashfs
            block_size: 131072
            filesystem_block_size: 131072
            probed_size: 73497246
    - resource:
        metadata:
          namespace: runtime
          type: DiscoveredVolumes.block.talos.dev
          id: vda
          version: "1"
          owner: block.DiscoveryController
          phase: running
          created: 2027-01-02T05:31:46.582490533Z
          updated: 2027-01-02T05:31:46.582231205Z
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
- method: State.List
  request:
    namespace: runtime
    type: Disks.block.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: Disks.block.talos.dev
          id: loop0
          version: "1"
          owner: block.DisksController
          phase: running
          created: 2027-01-02T05:31:46.585631653Z
          updated: 2027-01-02T05:31:46.585520293Z
        spec:
          yamlSpec: |
            dev_path: /dev/loop0
            size: 73498624
            pretty_size: 74 MB
            io_size: 512
            sector_size: 512
            readonly: true
            cdrom: false
            bus_path: /virtual
            sub_system: /sys/class/block
    - resource:
        metadata:
          namespace: runtime
          type: Disks.block.talos.dev
          id: vda
          version: "1"
          owner: block.DisksController
          phase: running
          created: 2027-01-02T05:31:46.588830117Z
          updated: 2027-01-02T05:31:46.588720549Z
        spec:
          yamlSpec: |
            dev_path: /dev/vda
            size: 21474836480
            pretty_size: 22 GB
            io_size: 512
            sector_size: 512
            readonly: false
            cdrom: false
            serial: DISK-c2
            modalias: platform:uml-blkdev
            bus_path: /platform/uml-blkdev.0
            sub_system: /sys/class/block
            transport: virtio
- method: State.List
  request:
    namespace: runtime
    type: ExtensionStatuses.runtime.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: ExtensionStatuses.runtime.talos.dev
          id: "0"
          version: "1"
          owner: runtime.ExtensionStatusController
          phase: running
          created: 2027-01-02T05:31:46.446415013Z
          updated: 2027-01-02T05:31:46.446301605Z
        spec:
          yamlSpec: |
            image: 0.sqsh
            metadata:
                name: schematic
                version: 376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba
                author: Image Factory (https://factory.talos.dev/)
                description: Virtual extension which specifies the schematic of the image built with Image Factory.
                compatibility:
                    talos:
                        version: '>= 1.0.0'
- method: State.List
  request:
    namespace: runtime
    type: MachineStatuses.runtime.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: MachineStatuses.runtime.talos.dev
          id: machine
          version: "8"
          owner: runtime.MachineStatusController
          phase: running
          created: 2027-01-02T05:31:46.378602405Z
          updated: 2027-01-02T05:31:47.692535205Z
        spec:
          yamlSpec: |
            stage: maintenance
            status:
                ready: true
                unmetConditions: []
- method: State.List
  request:
    namespace: runtime
    type: PlatformMetadatas.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: PlatformMetadatas.talos.dev
          id: platformmetadata
          version: "2"
          owner: network.PlatformConfigApplyController
          phase: running
          created: 2027-01-02T05:31:46.220375461Z
          updated: 2027-01-02T05:31:47.692239269Z
        spec:
          yamlSpec: |
            platform: metal
            instanceId: 5f1c2a9e-41d7-4b38-9c55-7d20aa31000c
- method: State.List
  request:
    namespace: runtime
    type: SecurityStates.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: SecurityStates.talos.dev
          id: securitystate
          version: "1"
          owner: runtime.SecurityStateController
          phase: running
          created: 2027-01-02T05:31:46.710688933Z
          updated: 2027-01-02T05:31:46.710591397Z
        spec:
          yamlSpec: |
            secureBoot: false
- method: State.List
  request:
    namespace: runtime
    type: Versions.runtime.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: Versions.runtime.talos.dev
          id: version
          version: "1"
          owner: runtime.VersionController
          phase: running
          created: 2027-01-02T05:31:46.358135717Z
          updated: 2027-01-02T05:31:46.357652645Z
        spec:
          yamlSpec: |
            name: Talos
            version: v1.14.1
- method: State.List
  request:
    namespace: runtime
    type: VolumeStatuses.block.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: VolumeStatuses.block.talos.dev
          id: META
          version: "3"
          owner: block.VolumeManagerController
          phase: running
          created: 2027-01-02T05:31:46.653281957Z
          updated: 2027-01-02T05:31:47.670507685Z
          finalizers:
            - META
          labels:
            talos.dev/system-volume: ""
        spec:
          yamlSpec: |
            phase: missing
            type: partition
    - resource:
        metadata:
          namespace: runtime
          type: VolumeStatuses.block.talos.dev
          id: STATE
          version: "2"
          owner: block.VolumeManagerController
          phase: running
          created: 2027-01-02T05:31:46.653409445Z
          updated: 2027-01-02T05:31:47.042936485Z
          labels:
            talos.dev/system-volume: ""
        spec:
          yamlSpec: |
            phase: missing
            type: partition
            mountSpec:
                targetPath: /system/state
                selinuxLabel: system_u:object_r:system_state_t:s0
                projectQuotaSupport: false
                fileMode: 448
                secure: true
                noExec: true
