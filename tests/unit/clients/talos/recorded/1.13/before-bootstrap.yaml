- method: MachineService.List
  request:
    root: /var/lib/etcd
    recursionDepth: 1
  responses:
    - name: /var/lib/etcd
      size: "6"
      mode: 2147484096
      modified: "1798867088"
      isDir: true
      relativeName: .
      uid: 60
      gid: 60
- method: MachineService.List
  request:
    root: /var/lib/kubelet/pki
    recursionDepth: 1
  code: 2
  error: "lstat /var/lib/kubelet/pki: no such file or directory"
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
              state: Preparing
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:08.572950653Z
                  - msg: Waiting for volumes /var/lib, ETCD to be mounted, service "cri" to be "up", time sync, network, etcd spec
                    state: Waiting
                    ts: 2027-01-02T05:18:08.573355357Z
                  - msg: Waiting for service "cri" to be "up"
                    state: Waiting
                    ts: 2027-01-02T05:18:09.574166278Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:14.981040Z
              health:
                unknown: true
                lastChange: 0001-01-01T00:00:00Z
            - id: kubelet
              state: Preparing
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
              health:
                unknown: true
                lastChange: 0001-01-01T00:00:00Z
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
          version: "18"
          owner: runtime.MachineStatusController
          phase: running
          created: 2027-01-02T05:18:00.875574378Z
          updated: 2027-01-02T05:18:16.135584152Z
        spec:
          yamlSpec: |
            stage: booting
            status:
                ready: false
                unmetConditions:
                    - name: services
                      reason: kubelet not running, etcd not running
                    - name: nodeReady
                      reason: node "c1" status is not available yet
