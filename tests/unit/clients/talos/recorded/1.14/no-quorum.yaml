- method: MachineService.EtcdMemberList
  request:
    queryLocal: true
  code: 2
  error: "etcdserver: no leader"
- method: MachineService.EtcdStatus
  request: {}
  responses:
    - messages:
        - memberStatus:
            protocolVersion: 3.7.1
            dbSize: "4624384"
            dbSizeInUse: "4616192"
            raftIndex: "2562"
            raftTerm: "4"
            raftAppliedIndex: "2562"
            errors:
              - "etcdserver: no leader"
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
                  - msg: "Health check failed: context deadline exceeded"
                    state: Running
                    ts: 2027-01-02T05:34:08.787526279Z
              health:
                lastMessage: context deadline exceeded
                lastChange: 2027-01-02T05:34:08.787463291Z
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
          created: 2027-01-02T05:26:41.596130134Z
          updated: 2027-01-02T05:34:08.789841236Z
        spec:
          yamlSpec: |
            stage: running
            status:
                ready: false
                unmetConditions:
                    - name: services
                      reason: etcd not healthy
                    - name: staticPods
                      reason: kube-system/kube-controller-manager-c1 not ready, kube-system/kube-scheduler-c1 not ready
