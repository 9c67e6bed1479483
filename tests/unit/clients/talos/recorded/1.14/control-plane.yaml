- method: MachineService.Containers
  request:
    namespace: k8s.io
    driver: CRI
  responses:
    - messages:
        - containers:
            - namespace: k8s.io
              id: kube-system/kube-scheduler-c1
              image: registry.k8s.io/pause:3.10.2
              pid: 436
              status: SANDBOX_READY
              podId: kube-system/kube-scheduler-c1
              name: kube-system/kube-scheduler-c1
              internalId: cd5697e021a7413787eb178bb161ea99ec04240c8d3173cca9a8ff7afc9cef16
              uid: 8e0136bdea253c725a0be4076177e586
            - namespace: k8s.io
              id: kube-system/kube-scheduler-c1:kube-scheduler:a40da6432582
              image: registry.k8s.io/kube-scheduler:v1.34.3
              pid: 645
              status: CONTAINER_RUNNING
              podId: kube-system/kube-scheduler-c1
              name: kube-scheduler
              internalId: a40da6432582eb47cfe7808da2bf78f623c131bd7b81a6a895cbbaaf95fc7724
            - namespace: k8s.io
              id: kube-system/kube-scheduler-c1:kube-scheduler:abd230444653
              image: registry.k8s.io/kube-scheduler:v1.34.3
              status: CONTAINER_EXITED
              podId: kube-system/kube-scheduler-c1
              name: kube-scheduler
              internalId: abd23044465330912d2c08e14965eef3b6e4beee522f349694c4d3c29886cfa1
            - namespace: k8s.io
              id: kube-system/kube-apiserver-c1
              image: registry.k8s.io/pause:3.10.2
              pid: 458
              status: SANDBOX_READY
              podId: kube-system/kube-apiserver-c1
              name: kube-system/kube-apiserver-c1
              internalId: 890a59273121ed334a6d0b311318eee77a122302ad78ae3219d634f343611c67
              uid: a0375238827c5a8391c7bd967f9b35ea
            - namespace: k8s.io
              id: kube-system/kube-apiserver-c1:kube-apiserver:5a5ee56f842c
              image: registry.k8s.io/kube-apiserver:v1.34.3
              pid: 539
              status: CONTAINER_RUNNING
              podId: kube-system/kube-apiserver-c1
              name: kube-apiserver
              internalId: 5a5ee56f842c817cc140c6c97cd89895dad5122d19d060c8edc91c795a976fc7
            - namespace: k8s.io
              id: kube-system/coredns-5b6f57b7b8-j5qjb
              image: registry.k8s.io/pause:3.10.2
              pid: 1675
              status: SANDBOX_READY
              podId: kube-system/coredns-5b6f57b7b8-j5qjb
              name: kube-system/coredns-5b6f57b7b8-j5qjb
              networkNamespace: cni-b33841e2-4feb-d66f-44d2-965e797054fc
              internalId: 17b9cea382fb0f245aed6af53e27229dfcb7fefda20d57284432414bc8708a89
              uid: f4280e6a-d6bd-49fc-bb97-86af5d7b6b5b
            - namespace: k8s.io
              id: kube-system/coredns-5b6f57b7b8-j5qjb:coredns:112259547caf
              image: registry.k8s.io/coredns/coredns:v1.14.6
              pid: 1730
              status: CONTAINER_RUNNING
              podId: kube-system/coredns-5b6f57b7b8-j5qjb
              name: coredns
              internalId: 112259547cafa70dd00945a065ab43064e77c47898c7ee722627f902b24b1a06
            - namespace: k8s.io
              id: kube-system/kube-proxy-xtbvf
              image: registry.k8s.io/pause:3.10.2
              pid: 735
              status: SANDBOX_READY
              podId: kube-system/kube-proxy-xtbvf
              name: kube-system/kube-proxy-xtbvf
              internalId: 91c9a2591cfe950d7cf9474ce6ba66be6530ebe174cfe913fbd3591001bacf69
              uid: 53c1a82f-fd63-44ee-8134-9609e454e9de
            - namespace: k8s.io
              id: kube-system/kube-proxy-xtbvf:kube-proxy:357bf2193d08
              image: registry.k8s.io/kube-proxy:v1.34.3
              pid: 790
              status: CONTAINER_RUNNING
              podId: kube-system/kube-proxy-xtbvf
              name: kube-proxy
              internalId: 357bf2193d0878f392fd6275cf357eba35e3a13e1807430221c4189c5d723e2c
            - namespace: k8s.io
              id: kube-system/coredns-5b6f57b7b8-844k8
              image: registry.k8s.io/pause:3.10.2
              pid: 1655
              status: SANDBOX_READY
              podId: kube-system/coredns-5b6f57b7b8-844k8
              name: kube-system/coredns-5b6f57b7b8-844k8
              networkNamespace: cni-f581cc7b-4a4a-73c8-1f8b-9fe4856b1617
              internalId: 79a54b5fc11c4c1db74be25054eaf97faff57d380b8853b41dbaebace8bc65c6
              uid: 5734279f-cd02-4d89-9ace-cd83a1e700b2
            - namespace: k8s.io
              id: kube-system/coredns-5b6f57b7b8-844k8:coredns:739c8d77da1b
              image: registry.k8s.io/coredns/coredns:v1.14.6
              pid: 1717
              status: CONTAINER_RUNNING
              podId: kube-system/coredns-5b6f57b7b8-844k8
              name: coredns
              internalId: 739c8d77da1b7788543aa20ef5d1b1423517da11ddc92e8367c3b5dea72a88d4
            - namespace: k8s.io
              id: kube-system/kube-flannel-9mw4z
              image: registry.k8s.io/pause:3.10.2
              pid: 737
              status: SANDBOX_READY
              podId: kube-system/kube-flannel-9mw4z
              name: kube-system/kube-flannel-9mw4z
              internalId: af916076268c27e4606bbc3c267a3714fa6106a56a440ae1e095da2e05e209d0
              uid: 3a772c3b-4f40-4ba5-b36d-f9aff13c1516
            - namespace: k8s.io
              id: kube-system/kube-flannel-9mw4z:install-config:43df2f8bbc47
              image: ghcr.io/siderolabs/flannel:0.28.8
              status: CONTAINER_EXITED
              podId: kube-system/kube-flannel-9mw4z
              name: install-config
              internalId: 43df2f8bbc471a5b228433724982a08c8c7fa75a76306c6fcf66b2a4ae47bfa0
            - namespace: k8s.io
              id: kube-system/kube-flannel-9mw4z:kube-flannel:f0b310a2401d
              image: ghcr.io/siderolabs/flannel:0.28.8
              pid: 843
              status: CONTAINER_RUNNING
              podId: kube-system/kube-flannel-9mw4z
              name: kube-flannel
              internalId: f0b310a2401dcd3a351f98d20d5c822d5eb1fe85d863b3ee07c536938ced7680
            - namespace: k8s.io
              id: kube-system/kube-controller-manager-c1
              image: registry.k8s.io/pause:3.10.2
              pid: 416
              status: SANDBOX_READY
              podId: kube-system/kube-controller-manager-c1
              name: kube-system/kube-controller-manager-c1
              internalId: bcf1712eb47325db93354980e8cfe9c590bb27adb068ded1e6758dc51787da17
              uid: fe48ccb18fa1c3ddae2d8ee8ff530912
            - namespace: k8s.io
              id: kube-system/kube-controller-manager-c1:kube-controller-manager:27b77b3e8eef
              image: registry.k8s.io/kube-controller-manager:v1.34.3
              pid: 605
              status: CONTAINER_RUNNING
              podId: kube-system/kube-controller-manager-c1
              name: kube-controller-manager
              internalId: 27b77b3e8eef47aafee515ebfa758471bf66dd628c023c7711fb4dd78a6fcefb
            - namespace: k8s.io
              id: kube-system/kube-controller-manager-c1:kube-controller-manager:9a0cd179f97e
              image: registry.k8s.io/kube-controller-manager:v1.34.3
              status: CONTAINER_EXITED
              podId: kube-system/kube-controller-manager-c1
              name: kube-controller-manager
              internalId: 9a0cd179f97e4463564c2ed45ce4761baf51caa517b8a08d58c334e1acda7681
- method: MachineService.DiskUsage
  request:
    recursionDepth: 1
    all: true
    paths:
      - /var/lib/kubelet/pki
  responses:
    - name: /var/lib/kubelet/pki
      size: "4933"
      relativeName: .
- method: MachineService.EtcdMemberList
  request:
    queryLocal: true
  responses:
    - messages:
        - legacyMembers:
            - c2
            - c1
          members:
            - id: "2559272357438582200"
              hostname: c2
              peerUrls:
                - https://10.5.0.12:2380
              clientUrls:
                - https://10.5.0.12:2379
            - id: "15953761862159307578"
              hostname: c1
              peerUrls:
                - https://10.5.0.11:2380
              clientUrls:
                - https://10.5.0.11:2379
- method: MachineService.EtcdStatus
  request: {}
  responses:
    - messages:
        - memberStatus:
            protocolVersion: 3.7.1
            dbSize: "4419584"
            dbSizeInUse: "4415488"
            leader: "15953761862159307578"
            raftIndex: "2440"
            raftTerm: "4"
            raftAppliedIndex: "2440"
            memberId: "15953761862159307578"
            storageVersion: 3.7.0
- method: MachineService.List
  request:
    root: /var/lib/etcd
    recursionDepth: 1
  responses:
    - name: /var/lib/etcd
      size: "20"
      mode: 2147484096
      modified: "1798867609"
      isDir: true
      relativeName: .
      uid: 60
      gid: 60
    - name: /var/lib/etcd/member
      size: "29"
      mode: 2147484096
      modified: "1798867610"
      isDir: true
      relativeName: member
      uid: 60
      gid: 60
- method: MachineService.List
  request:
    root: /var/lib/kubelet/pki
    recursionDepth: 1
  responses:
    - name: /var/lib/kubelet/pki
      size: "124"
      mode: 2147484141
      modified: "1798867610"
      isDir: true
      relativeName: .
    - name: /var/lib/kubelet/pki/kubelet-client-2027-01-02-05-20-31.pem
      size: "842"
      mode: 384
      modified: "1798867231"
      relativeName: kubelet-client-2027-01-02-05-20-31.pem
    - name: /var/lib/kubelet/pki/kubelet-client-current.pem
      size: "59"
      mode: 134218239
      modified: "1798867231"
      link: /var/lib/kubelet/pki/kubelet-client-2027-01-02-05-20-31.pem
      relativeName: kubelet-client-current.pem
    - name: /var/lib/kubelet/pki/kubelet.crt
      size: "2229"
      mode: 420
      modified: "1798867610"
      relativeName: kubelet.crt
    - name: /var/lib/kubelet/pki/kubelet.key
      size: "1679"
      mode: 384
      modified: "1798867610"
      relativeName: kubelet.key
- method: MachineService.List
  request:
    root: /var/lib/longhorn
    recursionDepth: 1
  code: 2
  error: "lstat /var/lib/longhorn: no such file or directory"
- method: MachineService.Logs
  request:
    namespace: system
    id: controller-runtime
    tailLines: 5000
  text: |
    2027-01-02T05:32:18.762Z DEBUG discovered affiliate {"component": "controller-runtime", "controller": "cluster.DiscoveryServiceController", "id": "service/S8G3c7rYPfEadKFlmfDvUOWLKPJRobGvcfHZGXsSB66A", "via": "legacy"}
    2027-01-02T05:32:18.762Z DEBUG discovered affiliate {"component": "controller-runtime", "controller": "cluster.DiscoveryServiceController", "id": "service/GYV7ie14MBhD9oAgxywLewgtT8LbjHJHX1prOeZ5V73A", "via": "legacy"}
    2027-01-02T05:32:18.763Z DEBUG discovered affiliate {"component": "controller-runtime", "controller": "cluster.DiscoveryServiceController", "id": "service/GYV7ie14MBhD9oAgxywLewgtT8LbjHJHX1prOeZ5V73A", "via": "legacy"}
    2027-01-02T05:32:18.763Z DEBUG discovered affiliate {"component": "controller-runtime", "controller": "cluster.DiscoveryServiceController", "id": "service/S8G3c7rYPfEadKFlmfDvUOWLKPJRobGvcfHZGXsSB66A", "via": "legacy"}
    2027-01-02T05:32:30.878Z DEBUG serving static pod manifests {"component": "controller-runtime", "controller": "k8s.StaticPodServerController", "size": 13331}
- method: MachineService.Read
  request:
    path: /proc/sys/kernel/random/boot_id
  text: |
    3c463b1f-e781-4f5d-a237-8f2cbb4e9a2a
- method: MachineService.ServiceList
  request: {}
  responses:
    - messages:
        - services:
            - id: apid
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:26:41.864533334Z
                  - msg: Waiting for service "containerd" to be "up", api certificates, config to be ready
                    state: Waiting
                    ts: 2027-01-02T05:26:41.864756310Z
                  - msg: Waiting for config to be ready
                    state: Waiting
                    ts: 2027-01-02T05:26:42.867249750Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:26:43.183918934Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:26:43.184511062Z
                  - msg: Started task apid (PID 135) for container apid
                    state: Running
                    ts: 2027-01-02T05:26:44.962834245Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:26:49.487842026Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:26:49.487791697Z
            - id: auditd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:26:41.900937046Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:26:41.901118294Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:26:41.901253462Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:26:41.918182230Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:26:42.907401046Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:26:42.907341142Z
            - id: containerd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:26:41.776154198Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:26:41.776319830Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:26:41.776450390Z
                  - msg: Process Process(["/bin/containerd" "--address" "/system/run/containerd/containerd.sock" "--state" "/system/run/containerd" "--root" "/system/var/lib/containerd"]) started with PID 44
                    state: Running
                    ts: 2027-01-02T05:26:41.990726998Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:26:42.788010838Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:26:42.787951446Z
            - id: cri
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:26:41.897518166Z
                  - msg: Waiting for volumes /var/lib, /var/lib/cni, CRI, /var/run, /var/run/lock, /opt to be mounted, network, /etc files ["machine-id" "cri/conf.d/cri.toml" "cri/conf.d/base-spec.json"] to be ready
                    state: Waiting
                    ts: 2027-01-02T05:26:41.898040150Z
                  - msg: Waiting for volumes /var/lib, /var/lib/cni, CRI, /var/run, /var/run/lock, /opt to be mounted, network
                    state: Waiting
                    ts: 2027-01-02T05:26:42.908289110Z
                  - msg: Waiting for volumes /var/run, /var/run/lock, /opt to be mounted
                    state: Waiting
                    ts: 2027-01-02T05:26:43.908365142Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:26:44.116253824Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:26:44.208179153Z
                  - msg: Process Process(["/bin/containerd" "--address" "/run/containerd/containerd.sock" "--config" "/etc/cri/containerd.toml"]) started with PID 145
                    state: Running
                    ts: 2027-01-02T05:26:44.265886547Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:26:45.658797151Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:26:45.658738732Z
            - id: etcd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:26:43.650637910Z
                  - msg: Waiting for volumes /var/lib, ETCD to be mounted, service "cri" to be "up", time sync, network, etcd spec
                    state: Waiting
                    ts: 2027-01-02T05:26:43.650871638Z
                  - msg: Waiting for service "cri" to be "up"
                    state: Waiting
                    ts: 2027-01-02T05:26:44.657486522Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:26:45.659175243Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:26:48.668622364Z
                  - msg: Started task etcd (PID 310) for container etcd
                    state: Running
                    ts: 2027-01-02T05:26:49.639078070Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:26:53.798650953Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:26:53.798569104Z
            - id: kubelet
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:26:43.630028630Z
                  - msg: Waiting for volumes /var/lib, KUBELET, LOG, /var/log/audit, /var/log/containers, /var/log/pods, /var/lib/kubelet/seccomp, /var/lib/kubelet/seccomp/profiles, /var/log/audit/kube, /var/mnt to be mounted, service "cri" to be "up", time sync, network
                    state: Waiting
                    ts: 2027-01-02T05:26:43.630285398Z
                  - msg: Waiting for service "cri" to be "up"
                    state: Waiting
                    ts: 2027-01-02T05:26:44.657151562Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:26:45.659776730Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:26:45.808565887Z
                  - msg: Started task kubelet (PID 259) for container kubelet
                    state: Running
                    ts: 2027-01-02T05:26:47.397674036Z
                  - msg: 'Health check failed: Get "http://127.0.0.1:10248/healthz": dial tcp 127.0.0.1:10248: connect: connection refused'
                    state: Running
                    ts: 2027-01-02T05:26:47.989566965Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:26:53.000124801Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:26:53.000076047Z
            - id: machined
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:26:41.844945494Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:26:41.845107286Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:26:41.845237078Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:26:41.866278998Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:26:42.847668310Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:26:42.847606870Z
            - id: syslogd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:26:41.925637462Z
                  - msg: Waiting for service "machined" to be "up"
                    state: Waiting
                    ts: 2027-01-02T05:26:41.925953110Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:26:42.849050966Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:26:42.849199958Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:26:42.850451030Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:26:43.852957270Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:26:43.852899414Z
            - id: trustd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:26:43.647548758Z
                  - msg: Waiting for service "containerd" to be "up", time sync, network
                    state: Waiting
                    ts: 2027-01-02T05:26:43.647837526Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:26:44.011097686Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:26:44.011668054Z
                  - msg: Started task trustd (PID 202) for container trustd
                    state: Running
                    ts: 2027-01-02T05:26:46.367376708Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:26:50.682638053Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:26:50.682575489Z
            - id: udevd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:26:41.578130262Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:26:41.578533718Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:26:41.767894102Z
                  - msg: Process Process(["/sbin/systemd-udevd" "--resolve-names=never"]) started with PID 43
                    state: Running
                    ts: 2027-01-02T05:26:41.829555542Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:26:42.064841302Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:26:42.064782422Z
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
          features:
            rbac: true
- method: State.List
  request:
    namespace: network
    type: HostnameStatuses.net.talos.dev
  responses:
    - resource:
        metadata:
          namespace: network
          type: HostnameStatuses.net.talos.dev
          id: hostname
          version: "1"
          owner: network.HostnameSpecController
          phase: running
          created: 2027-01-02T05:26:43.112164182Z
          updated: 2027-01-02T05:26:43.112073046Z
        spec:
          yamlSpec: |
            hostname: c1
            domainname: ""
- method: State.List
  request:
    namespace: network
    type: TimeServerStatuses.net.talos.dev
  responses:
    - resource:
        metadata:
          namespace: network
          type: TimeServerStatuses.net.talos.dev
          id: timeservers
          version: "2"
          owner: network.TimeServerSpecController
          phase: running
          created: 2027-01-02T05:26:41.637131606Z
          updated: 2027-01-02T05:26:42.565960790Z
        spec:
          yamlSpec: |
            timeServers:
                - 10.5.0.1
            useNTS: false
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
          created: 2027-01-02T05:26:41.792238678Z
          updated: 2027-01-02T05:26:41.792137302Z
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
          created: 2027-01-02T05:26:41.794782550Z
          updated: 2027-01-02T05:26:41.794683990Z
        spec:
          yamlSpec: |
            dev_path: /dev/vda
            size: 21474836480
            pretty_size: 22 GB
            io_size: 512
            sector_size: 512
            readonly: false
            cdrom: false
            serial: DISK-c1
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
          created: 2027-01-02T05:26:41.640801878Z
          updated: 2027-01-02T05:26:41.640696406Z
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
    type: KernelCmdlines.runtime.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: KernelCmdlines.runtime.talos.dev
          id: cmdline
          version: "1"
          owner: runtime.KernelCmdlineController
          phase: running
          created: 2027-01-02T05:26:41.512045910Z
          updated: 2027-01-02T05:26:41.511723094Z
        spec:
          yamlSpec: |
            cmdline: ubd0t=disk.img,,DISK-c1 highres=off vec0:transport=tap,ifname=tap11,depth=128,gro=1,mac=52:54:00:05:00:0b con=null con0=null,fd:1 oops=panic selinux=0 apparmor=0 talos.platform=metal slab_nomerge pti=on init_on_alloc=1 printk.devkmsg=on talos.dashboard.disabled=1 root=98:0 console=tty0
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
          version: "23"
          owner: runtime.MachineStatusController
          phase: running
          created: 2027-01-02T05:26:41.596130134Z
          updated: 2027-01-02T05:28:02.638173576Z
        spec:
          yamlSpec: |
            stage: running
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
          created: 2027-01-02T05:26:41.542372694Z
          updated: 2027-01-02T05:26:42.977525078Z
        spec:
          yamlSpec: |
            platform: metal
            instanceId: 5f1c2a9e-41d7-4b38-9c55-7d20aa31000b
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
          created: 2027-01-02T05:26:41.886679638Z
          updated: 2027-01-02T05:26:41.886577750Z
        spec:
          yamlSpec: |
            secureBoot: false
- method: State.List
  request:
    namespace: runtime
    type: Services.v1alpha1.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: Services.v1alpha1.talos.dev
          id: apid
          version: "2"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:26:44.963525663Z
          updated: 2027-01-02T05:26:49.488173081Z
        spec:
          yamlSpec: |
            running: true
            healthy: true
            unknown: false
    - resource:
        metadata:
          namespace: runtime
          type: Services.v1alpha1.talos.dev
          id: auditd
          version: "2"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:26:41.926428502Z
          updated: 2027-01-02T05:26:42.907777110Z
        spec:
          yamlSpec: |
            running: true
            healthy: true
            unknown: false
    - resource:
        metadata:
          namespace: runtime
          type: Services.v1alpha1.talos.dev
          id: containerd
          version: "2"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:26:41.996793430Z
          updated: 2027-01-02T05:26:42.788357206Z
        spec:
          yamlSpec: |
            running: true
            healthy: true
            unknown: false
    - resource:
        metadata:
          namespace: runtime
          type: Services.v1alpha1.talos.dev
          id: cri
          version: "2"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:26:44.288009919Z
          updated: 2027-01-02T05:26:45.660304253Z
        spec:
          yamlSpec: |
            running: true
            healthy: true
            unknown: false
    - resource:
        metadata:
          namespace: runtime
          type: Services.v1alpha1.talos.dev
          id: etcd
          version: "2"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:26:49.639725007Z
          updated: 2027-01-02T05:26:53.801658240Z
        spec:
          yamlSpec: |
            running: true
            healthy: true
            unknown: false
    - resource:
        metadata:
          namespace: runtime
          type: Services.v1alpha1.talos.dev
          id: kubelet
          version: "3"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:26:47.398304189Z
          updated: 2027-01-02T05:26:53.000653733Z
        spec:
          yamlSpec: |
            running: true
            healthy: true
            unknown: false
    - resource:
        metadata:
          namespace: runtime
          type: Services.v1alpha1.talos.dev
          id: machined
          version: "2"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:26:41.886190678Z
          updated: 2027-01-02T05:26:42.849575254Z
        spec:
          yamlSpec: |
            running: true
            healthy: true
            unknown: false
    - resource:
        metadata:
          namespace: runtime
          type: Services.v1alpha1.talos.dev
          id: syslogd
          version: "2"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:26:42.854270806Z
          updated: 2027-01-02T05:26:43.853389910Z
        spec:
          yamlSpec: |
            running: true
            healthy: true
            unknown: false
    - resource:
        metadata:
          namespace: runtime
          type: Services.v1alpha1.talos.dev
          id: trustd
          version: "2"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:26:46.368065499Z
          updated: 2027-01-02T05:26:50.683005582Z
        spec:
          yamlSpec: |
            running: true
            healthy: true
            unknown: false
    - resource:
        metadata:
          namespace: runtime
          type: Services.v1alpha1.talos.dev
          id: udevd
          version: "2"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:26:41.843504726Z
          updated: 2027-01-02T05:26:42.065275222Z
        spec:
          yamlSpec: |
            running: true
            healthy: true
            unknown: false
- method: State.List
  request:
    namespace: runtime
    type: SystemDisks.block.talos.dev
  responses:
    - resource:
        metadata:
          namespace: runtime
          type: SystemDisks.block.talos.dev
          id: system-disk
          version: "1"
          owner: block.SystemDiskController
          phase: running
          created: 2027-01-02T05:26:41.883688022Z
          updated: 2027-01-02T05:26:41.883574358Z
        spec:
          yamlSpec: |
            diskID: vda
            devPath: /dev/vda
- method: State.List
  request:
    namespace: runtime
    type: UnattendedInstallStatuses.runtime.talos.dev
  responses: []
- method: TimeService.TimeCheck
  request:
    server: 10.5.0.1
  responses:
    - messages:
        - server: 10.5.0.1
          localtime: 2027-01-02T05:32:40.795371304Z
          remotetime: 2027-01-02T05:32:40.763442039Z
