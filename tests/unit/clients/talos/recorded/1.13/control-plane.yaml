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
              pid: 446
              status: SANDBOX_READY
              podId: kube-system/kube-scheduler-c1
              name: kube-system/kube-scheduler-c1
              internalId: fb73be684c025a4d2df20b23a581034eeb98d8ae3959df2b4001f73099ce7bac
              uid: 75da0956702e6f44bf3d5c2183378695
            - namespace: k8s.io
              id: kube-system/kube-scheduler-c1:kube-scheduler:4577a0ba3460
              image: registry.k8s.io/kube-scheduler:v1.34.3
              status: CONTAINER_EXITED
              podId: kube-system/kube-scheduler-c1
              name: kube-scheduler
              internalId: 4577a0ba346096825a4ed0df17aa2d83f17191773ccf3ef1f01dd4caa6eecc41
            - namespace: k8s.io
              id: kube-system/kube-scheduler-c1:kube-scheduler:90a23fa88a49
              image: registry.k8s.io/kube-scheduler:v1.34.3
              pid: 773
              status: CONTAINER_RUNNING
              podId: kube-system/kube-scheduler-c1
              name: kube-scheduler
              internalId: 90a23fa88a49894023d01200682c40edf6bc79dece9907d4e9e1eb0edd37add8
            - namespace: k8s.io
              id: kube-system/kube-flannel-9mw4z
              image: registry.k8s.io/pause:3.10.2
              pid: 859
              status: SANDBOX_READY
              podId: kube-system/kube-flannel-9mw4z
              name: kube-system/kube-flannel-9mw4z
              internalId: a449fa3511eeb7e83881f8fee8c2002305c7bc4acba19a05f2e6904d4fd78e4a
              uid: 3a772c3b-4f40-4ba5-b36d-f9aff13c1516
            - namespace: k8s.io
              id: kube-system/kube-flannel-9mw4z:install-config:5c54a7b318d8
              image: ghcr.io/siderolabs/flannel:0.28.8
              status: CONTAINER_EXITED
              podId: kube-system/kube-flannel-9mw4z
              name: install-config
              internalId: 5c54a7b318d8d6e5a714739441d13f7e30ce27b4ea0c2a8749894c44296d5b29
            - namespace: k8s.io
              id: kube-system/kube-flannel-9mw4z:kube-flannel:af2870ad2286
              image: ghcr.io/siderolabs/flannel:0.28.8
              pid: 937
              status: CONTAINER_RUNNING
              podId: kube-system/kube-flannel-9mw4z
              name: kube-flannel
              internalId: af2870ad2286923f58b18236fbf2148b4c5a5f4558c02553101068707a217efa
            - namespace: k8s.io
              id: kube-system/kube-proxy-xtbvf
              image: registry.k8s.io/pause:3.10.2
              pid: 857
              status: SANDBOX_READY
              podId: kube-system/kube-proxy-xtbvf
              name: kube-system/kube-proxy-xtbvf
              internalId: ae42af109265288a5788dd1a9af8928c1fc81f1b63df99daacac89e3e8dc554d
              uid: 53c1a82f-fd63-44ee-8134-9609e454e9de
            - namespace: k8s.io
              id: kube-system/kube-proxy-xtbvf:kube-proxy:02a9431f4747
              image: registry.k8s.io/kube-proxy:v1.34.3
              pid: 978
              status: CONTAINER_RUNNING
              podId: kube-system/kube-proxy-xtbvf
              name: kube-proxy
              internalId: 02a9431f4747d75abd97e42666518267fa9209b391842af4b08707ca017ffda7
            - namespace: k8s.io
              id: kube-system/coredns-5b6f57b7b8-lps8g
              image: registry.k8s.io/pause:3.10.2
              pid: 1096
              status: SANDBOX_READY
              podId: kube-system/coredns-5b6f57b7b8-lps8g
              name: kube-system/coredns-5b6f57b7b8-lps8g
              networkNamespace: cni-f847e305-6589-f023-4de9-911d63fb4846
              internalId: 86b26d5e02e8ef73f2df2d434ae4f91d57433c3024ba924f408cdeb63e2b4df1
              uid: 6cc69cd3-064d-4695-bd60-9f92ea01a5b9
            - namespace: k8s.io
              id: kube-system/coredns-5b6f57b7b8-lps8g:coredns:071564f78ff2
              image: registry.k8s.io/coredns/coredns:v1.14.6
              pid: 1174
              status: CONTAINER_RUNNING
              podId: kube-system/coredns-5b6f57b7b8-lps8g
              name: coredns
              internalId: 071564f78ff2585d0b80d509aa3d1071f3feb071f75528edbea93a20fc307e2a
            - namespace: k8s.io
              id: kube-system/coredns-5b6f57b7b8-wj7cx
              image: registry.k8s.io/pause:3.10.2
              pid: 1121
              status: SANDBOX_READY
              podId: kube-system/coredns-5b6f57b7b8-wj7cx
              name: kube-system/coredns-5b6f57b7b8-wj7cx
              networkNamespace: cni-0bea1afa-1f42-7534-74a1-a9ab44ca5c89
              internalId: fce523d71f835fa53d97276229d20c18274a7ae0d3757a8605cea272c047ea7b
              uid: 7206db3b-905d-4956-93f5-0ae7fc0bdc8a
            - namespace: k8s.io
              id: kube-system/coredns-5b6f57b7b8-wj7cx:coredns:81614095d6e7
              image: registry.k8s.io/coredns/coredns:v1.14.6
              pid: 1160
              status: CONTAINER_RUNNING
              podId: kube-system/coredns-5b6f57b7b8-wj7cx
              name: coredns
              internalId: 81614095d6e716b18edb874929b4bdbeb6a431bd8fb6d4f1e215755906a5519b
            - namespace: k8s.io
              id: kube-system/kube-apiserver-c1
              image: registry.k8s.io/pause:3.10.2
              pid: 399
              status: SANDBOX_READY
              podId: kube-system/kube-apiserver-c1
              name: kube-system/kube-apiserver-c1
              internalId: ae249e18a52e0f095ae1b9446dc2df3902d949ac35d4bed46a3abc9a27803bff
              uid: f4f14375d804cc93e1e0f7617d770932
            - namespace: k8s.io
              id: kube-system/kube-apiserver-c1:kube-apiserver:a514dd8e500f
              image: registry.k8s.io/kube-apiserver:v1.34.3
              pid: 506
              status: CONTAINER_RUNNING
              podId: kube-system/kube-apiserver-c1
              name: kube-apiserver
              internalId: a514dd8e500f0eddc700818359b630a1aa187346fe8972dd43d860b34da27835
            - namespace: k8s.io
              id: kube-system/kube-controller-manager-c1
              image: registry.k8s.io/pause:3.10.2
              pid: 420
              status: SANDBOX_READY
              podId: kube-system/kube-controller-manager-c1
              name: kube-system/kube-controller-manager-c1
              internalId: d2acfa76311d30480a3eee3768b3963dc2cc12f38fdfc1df48a47383c1c7e84a
              uid: 5dcec434ef4624749c6e26e57cc3bfe5
            - namespace: k8s.io
              id: kube-system/kube-controller-manager-c1:kube-controller-manager:191b96dff45b
              image: registry.k8s.io/kube-controller-manager:v1.34.3
              status: CONTAINER_EXITED
              podId: kube-system/kube-controller-manager-c1
              name: kube-controller-manager
              internalId: 191b96dff45b9c823c3c6823c41cf8db30e4b6183fac160b81e7739258376e26
            - namespace: k8s.io
              id: kube-system/kube-controller-manager-c1:kube-controller-manager:ad294cee81cc
              image: registry.k8s.io/kube-controller-manager:v1.34.3
              pid: 731
              status: CONTAINER_RUNNING
              podId: kube-system/kube-controller-manager-c1
              name: kube-controller-manager
              internalId: ad294cee81ccc66f231bafdb09cc40d3bf31c961f28b303f69c483fea85707ef
- method: MachineService.DiskUsage
  request:
    recursionDepth: 1
    all: true
    paths:
      - /var/lib/kubelet/pki
  responses:
    - name: /var/lib/kubelet/pki
      size: "4929"
      relativeName: .
- method: MachineService.EtcdMemberList
  request:
    queryLocal: true
  responses:
    - messages:
        - legacyMembers:
            - c1
            - c2
          members:
            - id: "15953761862159307578"
              hostname: c1
              peerUrls:
                - https://10.5.0.11:2380
              clientUrls:
                - https://10.5.0.11:2379
            - id: "16183897119794617982"
              hostname: c2
              peerUrls:
                - https://10.5.0.12:2380
              clientUrls:
                - https://10.5.0.12:2379
- method: MachineService.EtcdStatus
  request: {}
  responses:
    - messages:
        - memberStatus:
            protocolVersion: 3.6.12
            dbSize: "1282048"
            dbSizeInUse: "1261568"
            leader: "15953761862159307578"
            raftIndex: "652"
            raftTerm: "2"
            raftAppliedIndex: "652"
            memberId: "15953761862159307578"
            storageVersion: 3.6.0
- method: MachineService.List
  request:
    root: /var/lib/etcd
    recursionDepth: 1
  responses:
    - name: /var/lib/etcd
      size: "20"
      mode: 2147484096
      modified: "1798867119"
      isDir: true
      relativeName: .
      uid: 60
      gid: 60
    - name: /var/lib/etcd/member
      size: "29"
      mode: 2147484096
      modified: "1798867119"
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
      modified: "1798867231"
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
      modified: "1798867102"
      relativeName: kubelet.crt
    - name: /var/lib/kubelet/pki/kubelet.key
      size: "1675"
      mode: 384
      modified: "1798867103"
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
  text: "2027-01-02T05:20:59.501Z \e[35mDEBUG\e[0m reconciling link aliases {\"component\": \"controller-runtime\", \"controller\": \"network.LinkAliasSpecController\", \"desired\": {}}

    2027-01-02T05:20:59.571Z \e[35mDEBUG\e[0m reconciling link aliases {\"component\": \"controller-runtime\", \"controller\": \"network.LinkAliasSpecController\", \"desired\": {}}

    2027-01-02T05:20:59.572Z \e[35mDEBUG\e[0m reconciling link aliases {\"component\": \"controller-runtime\", \"controller\": \"network.LinkAliasSpecController\", \"desired\": {}}

    2027-01-02T05:21:01.456Z \e[35mDEBUG\e[0m controller starting {\"component\": \"controller-runtime\", \"controller\": \"k8s.NodeApplyController\"}

    2027-01-02T05:21:03.461Z \e[35mDEBUG\e[0m serving static pod manifests {\"component\": \"controller-runtime\", \"controller\": \"k8s.StaticPodServerController\", \"size\": 12387}\n"
- method: MachineService.Read
  request:
    path: /proc/sys/kernel/random/boot_id
  text: |
    c6e9df8d-8ce3-4e87-9812-aeca02a65874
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
                    ts: 2027-01-02T05:18:01.387318890Z
                  - msg: Waiting for service "containerd" to be "up", api certificates, config to be ready
                    state: Waiting
                    ts: 2027-01-02T05:18:01.388017514Z
                  - msg: Waiting for service "containerd" to be "up", config to be ready
                    state: Waiting
                    ts: 2027-01-02T05:18:03.397194602Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:07.897200259Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:07.898848666Z
                  - msg: Started task apid (PID 171) for container apid
                    state: Running
                    ts: 2027-01-02T05:18:11.742440208Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:14.968976575Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:14.968881575Z
            - id: auditd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:01.409004394Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:01.409518954Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:01.409810794Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:18:01.414471530Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:02.417640042Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:02.417518442Z
            - id: containerd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:01.322692458Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:01.323126378Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:01.323421034Z
                  - msg: Process Process(["/bin/containerd" "--address" "/system/run/containerd/containerd.sock" "--state" "/system/run/containerd" "--root" "/system/var/lib/containerd"]) started with PID 41
                    state: Running
                    ts: 2027-01-02T05:18:01.792716906Z
                  - msg: "Health check failed: rpc error: code = DeadlineExceeded desc = context deadline exceeded while waiting for connections to become ready"
                    state: Running
                    ts: 2027-01-02T05:18:02.887359594Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:07.394428232Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:07.394324230Z
            - id: cri
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:08.540165201Z
                  - msg: Waiting for volumes /var/lib, /var/lib/cni, /var/lib/containerd, /var/run, /var/run/lock, /etc/cni, /etc/kubernetes, /usr/libexec/kubernetes, /opt to be mounted, network
                    state: Waiting
                    ts: 2027-01-02T05:18:08.540496905Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:08.888400707Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:08.888773138Z
                  - msg: Process Process(["/bin/containerd" "--address" "/run/containerd/containerd.sock" "--config" "/etc/cri/containerd.toml"]) started with PID 92
                    state: Running
                    ts: 2027-01-02T05:18:08.931867038Z
                  - msg: "Health check failed: rpc error: code = DeadlineExceeded desc = context deadline exceeded while waiting for connections to become ready"
                    state: Running
                    ts: 2027-01-02T05:18:10.467259705Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:14.980273089Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:14.980121243Z
            - id: etcd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:38.168947093Z
                  - msg: Waiting for volumes /var/lib, ETCD to be mounted, service "cri" to be "up", time sync, network, etcd spec
                    state: Waiting
                    ts: 2027-01-02T05:18:38.169280151Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:38.304334810Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:38.376423063Z
                  - msg: Started task etcd (PID 305) for container etcd
                    state: Running
                    ts: 2027-01-02T05:18:39.518252923Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:43.474765194Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:43.474684554Z
            - id: kubelet
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:08.973215585Z
                  - msg: Waiting for volumes /var/lib, /var/lib/kubelet, /var/log, /var/log/audit, /var/log/containers, /var/log/pods, /var/lib/kubelet/seccomp, /var/lib/kubelet/seccomp/profiles, /var/log/audit/kube, /var/mnt to be mounted, service "cri" to be "up", time sync, network
                    state: Waiting
                    ts: 2027-01-02T05:18:08.973739139Z
                  - msg: Waiting for volumes /var/mnt to be mounted, service "cri" to be "up"
                    state: Waiting
                    ts: 2027-01-02T05:18:09.985491294Z
                  - msg: Waiting for service "cri" to be "up"
                    state: Waiting
                    ts: 2027-01-02T05:18:10.977048476Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:14.982274484Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:21.022701144Z
                  - msg: Started task kubelet (PID 250) for container kubelet
                    state: Running
                    ts: 2027-01-02T05:18:21.766220526Z
                  - msg: 'Health check failed: Get "http://127.0.0.1:10248/healthz": dial tcp 127.0.0.1:10248: connect: connection refused'
                    state: Running
                    ts: 2027-01-02T05:18:23.064765929Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:28.071271829Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:28.071190929Z
            - id: machined
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:01.369607018Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:01.370240618Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:01.370549610Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:18:01.373706858Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:02.378357354Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:02.378230634Z
            - id: syslogd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:01.431428458Z
                  - msg: Waiting for service "machined" to be "up"
                    state: Waiting
                    ts: 2027-01-02T05:18:01.431968106Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:02.386368362Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:02.386691946Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:18:02.402717802Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:03.407792746Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:03.407587946Z
            - id: trustd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:08.561682439Z
                  - msg: Waiting for service "containerd" to be "up", time sync, network
                    state: Waiting
                    ts: 2027-01-02T05:18:08.562106098Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:08.599531056Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:08.600856849Z
                  - msg: Started task trustd (PID 184) for container trustd
                    state: Running
                    ts: 2027-01-02T05:18:12.247270819Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:16.088537725Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:16.088432745Z
            - id: udevd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:01.341078634Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:01.341672554Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:01.789058154Z
                  - msg: Process Process(["/sbin/systemd-udevd" "--resolve-names=never"]) started with PID 56
                    state: Running
                    ts: 2027-01-02T05:18:01.928760426Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:02.234563946Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:02.234382698Z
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
          created: 2027-01-02T05:18:07.771655442Z
          updated: 2027-01-02T05:18:07.771477665Z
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
          created: 2027-01-02T05:18:00.961049450Z
          updated: 2027-01-02T05:18:02.702521962Z
        spec:
          yamlSpec: |
            timeServers:
                - 10.5.0.1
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
          created: 2027-01-02T05:18:01.172912490Z
          updated: 2027-01-02T05:18:01.172659306Z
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
          created: 2027-01-02T05:18:01.290064234Z
          updated: 2027-01-02T05:18:01.289818474Z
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
          created: 2027-01-02T05:18:00.708828522Z
          updated: 2027-01-02T05:18:00.708609642Z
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
          created: 2027-01-02T05:18:00.889837930Z
          updated: 2027-01-02T05:18:00.889315946Z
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
          version: "25"
          owner: runtime.MachineStatusController
          phase: running
          created: 2027-01-02T05:18:00.875574378Z
          updated: 2027-01-02T05:20:56.816628359Z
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
          created: 2027-01-02T05:18:00.873133930Z
          updated: 2027-01-02T05:18:07.541886485Z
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
          created: 2027-01-02T05:18:01.408236906Z
          updated: 2027-01-02T05:18:01.407996010Z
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
          created: 2027-01-02T05:18:11.743918390Z
          updated: 2027-01-02T05:18:14.969883041Z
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
          created: 2027-01-02T05:18:01.416647018Z
          updated: 2027-01-02T05:18:02.421226858Z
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
          version: "3"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:18:01.829588842Z
          updated: 2027-01-02T05:18:07.398116975Z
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
          version: "3"
          owner: v1alpha1.ServiceController
          phase: running
          created: 2027-01-02T05:18:08.934060385Z
          updated: 2027-01-02T05:18:14.983208093Z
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
          created: 2027-01-02T05:18:39.519361666Z
          updated: 2027-01-02T05:18:43.475114892Z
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
          created: 2027-01-02T05:18:21.777709652Z
          updated: 2027-01-02T05:18:28.071862187Z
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
          created: 2027-01-02T05:18:01.390877546Z
          updated: 2027-01-02T05:18:02.379540330Z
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
          created: 2027-01-02T05:18:02.421025386Z
          updated: 2027-01-02T05:18:03.408532842Z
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
          created: 2027-01-02T05:18:12.248380685Z
          updated: 2027-01-02T05:18:16.134586329Z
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
          created: 2027-01-02T05:18:02.008065642Z
          updated: 2027-01-02T05:18:02.235502186Z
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
          created: 2027-01-02T05:18:01.217793386Z
          updated: 2027-01-02T05:18:01.217583466Z
        spec:
          yamlSpec: |
            diskID: vda
            devPath: /dev/vda
- method: State.List
  request:
    namespace: runtime
    type: UnattendedInstallStatuses.runtime.talos.dev
  code: 7
  error: resource type "UnattendedInstallStatuses.runtime.talos.dev" is not supported
- method: TimeService.TimeCheck
  request:
    server: 10.5.0.1
  responses:
    - messages:
        - server: 10.5.0.1
          localtime: 2027-01-02T05:21:08.200167275Z
          remotetime: 2027-01-02T05:21:08.199863434Z
