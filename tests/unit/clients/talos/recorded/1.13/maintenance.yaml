- method: MachineService.Version
  request: {}
  responses:
    - messages:
        - version:
            tag: v1.13.9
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
          created: 2027-01-02T05:17:36.961614223Z
          updated: 2027-01-02T05:17:36.961391138Z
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
          created: 2027-01-02T05:17:36.960883241Z
          updated: 2027-01-02T05:17:36.960733919Z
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
          created: 2027-01-02T05:17:31.310491438Z
          updated: 2027-01-02T05:17:31.310109742Z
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
          created: 2027-01-02T05:17:32.926094382Z
          updated: 2027-01-02T05:17:32.925503022Z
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
          created: 2027-01-02T05:17:33.591965998Z
          updated: 2027-01-02T05:17:33.591749422Z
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
          created: 2027-01-02T05:17:33.054441262Z
          updated: 2027-01-02T05:17:34.931729198Z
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
          created: 2027-01-02T05:17:32.840656430Z
          updated: 2027-01-02T05:17:32.839694638Z
        spec:
          yamlSpec: |
            index: 2
            type: ether
            linkIndex: 0
            flags: BROADCAST,NOARP
            hardwareAddr: 12:5d:50:89:cc:44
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
          created: 2027-01-02T05:17:32.831116334Z
          updated: 2027-01-02T05:17:32.830310446Z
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
          created: 2027-01-02T05:17:32.844661038Z
          updated: 2027-01-02T05:17:33.090093614Z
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
          created: 2027-01-02T05:17:30.676820526Z
          updated: 2027-01-02T05:17:33.474645294Z
        spec:
          yamlSpec: |
            dnsServers:
                - 10.5.0.1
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
          created: 2027-01-02T05:17:33.554760494Z
          updated: 2027-01-02T05:17:33.547967790Z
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
          created: 2027-01-02T05:17:33.547501614Z
          updated: 2027-01-02T05:17:33.546742574Z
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
          created: 2027-01-02T05:17:33.555053358Z
          updated: 2027-01-02T05:17:33.554847022Z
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
          created: 2027-01-02T05:17:33.555362094Z
          updated: 2027-01-02T05:17:33.555158830Z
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
          created: 2027-01-02T05:17:32.970266926Z
          updated: 2027-01-02T05:17:32.969650990Z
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
          created: 2027-01-02T05:17:31.294810670Z
          updated: 2027-01-02T05:17:31.294425902Z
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
          created: 2027-01-02T05:17:32.971669038Z
          updated: 2027-01-02T05:17:32.971212846Z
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
          created: 2027-01-02T05:17:32.972254254Z
          updated: 2027-01-02T05:17:32.971801902Z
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
          created: 2027-01-02T05:17:34.929202222Z
          updated: 2027-01-02T05:17:34.929077806Z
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
          created: 2027-01-02T05:17:33.340555310Z
          updated: 2027-01-02T05:17:33.339918894Z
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
          created: 2027-01-02T05:17:33.339075118Z
          updated: 2027-01-02T05:17:33.333924142Z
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
          created: 2027-01-02T05:17:30.450673710Z
          updated: 2027-01-02T05:17:30.450521646Z
        spec:
          yamlSpec: |
            dev_path: /dev/loop0
            type: disk
            device_path: /sys/devices/virtual/block/loop0
            offset: 0
            size: 70496256
            pretty_size: 70 MB
            sector_size: 512
            io_size: 512
            name: squashfs
            block_size: 131072
            filesystem_block_size: 131072
            probed_size: 70495008
    - resource:
        metadata:
          namespace: runtime
          type: DiscoveredVolumes.block.talos.dev
          id: vda
          version: "1"
          owner: block.DiscoveryController
          phase: running
          created: 2027-01-02T05:17:31.000487982Z
          updated: 2027-01-02T05:17:31.000107822Z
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
          created: 2027-01-02T05:17:30.433403438Z
          updated: 2027-01-02T05:17:30.432780590Z
        spec:
          yamlSpec: |
            dev_path: /dev/loop0
            size: 70496256
            pretty_size: 70 MB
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
          created: 2027-01-02T05:17:30.912979758Z
          updated: 2027-01-02T05:17:30.911580462Z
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
          created: 2027-01-02T05:17:30.185367598Z
          updated: 2027-01-02T05:17:30.184902958Z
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
          version: "10"
          owner: runtime.MachineStatusController
          phase: running
          created: 2027-01-02T05:17:30.387064622Z
          updated: 2027-01-02T05:17:36.975848926Z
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
          created: 2027-01-02T05:17:30.120164398Z
          updated: 2027-01-02T05:17:36.977715058Z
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
          created: 2027-01-02T05:17:31.098609710Z
          updated: 2027-01-02T05:17:31.098276910Z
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
          created: 2027-01-02T05:17:30.103897134Z
          updated: 2027-01-02T05:17:30.103363886Z
        spec:
          yamlSpec: |
            name: Talos
            version: v1.13.9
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
          created: 2027-01-02T05:17:30.342773294Z
          updated: 2027-01-02T05:17:36.955843198Z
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
          created: 2027-01-02T05:17:30.343354670Z
          updated: 2027-01-02T05:17:32.903139118Z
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
