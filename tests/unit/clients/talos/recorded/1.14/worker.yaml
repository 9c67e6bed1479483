- method: MachineService.EtcdMemberList
  request:
    queryLocal: true
  code: 12
  error: member list is only available on control plane nodes
- method: MachineService.EtcdStatus
  request: {}
  code: 12
  error: etcd status is only available on control plane nodes
- method: MachineService.List
  request:
    root: /var/lib/etcd
    recursionDepth: 1
  code: 2
  error: "lstat /var/lib/etcd: no such file or directory"
- method: MachineService.List
  request:
    root: /var/lib/kubelet/pki
    recursionDepth: 1
  responses:
    - name: /var/lib/kubelet/pki
      size: "124"
      mode: 2147484141
      modified: "1798867751"
      isDir: true
      relativeName: .
    - name: /var/lib/kubelet/pki/kubelet-client-2027-01-02-05-20-21.pem
      size: "846"
      mode: 384
      modified: "1798867221"
      relativeName: kubelet-client-2027-01-02-05-20-21.pem
    - name: /var/lib/kubelet/pki/kubelet-client-current.pem
      size: "59"
      mode: 134218239
      modified: "1798867221"
      link: /var/lib/kubelet/pki/kubelet-client-2027-01-02-05-20-21.pem
      relativeName: kubelet-client-current.pem
    - name: /var/lib/kubelet/pki/kubelet.crt
      size: "2229"
      mode: 420
      modified: "1798867751"
      relativeName: kubelet.crt
    - name: /var/lib/kubelet/pki/kubelet.key
      size: "1675"
      mode: 384
      modified: "1798867751"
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
                    ts: 2027-01-02T05:29:06.414157539Z
                  - msg: Waiting for service "containerd" to be "up", api certificates, config to be ready
                    state: Waiting
                    ts: 2027-01-02T05:29:06.414430691Z
                  - msg: Waiting for config to be ready
                    state: Waiting
                    ts: 2027-01-02T05:29:07.425111523Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:29:07.796431843Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:29:07.797053923Z
                  - msg: Started task apid (PID 131) for container apid
                    state: Running
                    ts: 2027-01-02T05:29:09.124052651Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:29:13.825457672Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:29:13.825382681Z
            - id: auditd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:29:06.433519075Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:29:06.433737955Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:29:06.433876451Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:29:06.446446819Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:29:07.435069155Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:29:07.434990563Z
            - id: containerd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:29:06.266932707Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:29:06.267092963Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:29:06.267245283Z
                  - msg: Process Process(["/bin/containerd" "--address" "/system/run/containerd/containerd.sock" "--state" "/system/run/containerd" "--root" "/system/var/lib/containerd"]) started with PID 44
                    state: Running
                    ts: 2027-01-02T05:29:06.492492515Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:29:07.313916387Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:29:07.313839331Z
            - id: cri
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:29:06.356441059Z
                  - msg: Waiting for volumes /var/lib, /var/lib/cni, CRI, /var/run, /var/run/lock, /opt to be mounted, network, /etc files ["machine-id" "cri/conf.d/cri.toml" "cri/conf.d/base-spec.json"] to be ready
                    state: Waiting
                    ts: 2027-01-02T05:29:06.356978659Z
                  - msg: Service finished successfully
                    state: Finished
                    ts: 2027-01-02T05:29:06.553244899Z
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:29:06.553503715Z
                  - msg: Waiting for volumes /var/lib, /var/lib/cni, CRI, /var/run, /var/run/lock, /opt to be mounted, network, /etc files ["machine-id" "cri/conf.d/cri.toml" "cri/conf.d/base-spec.json"] to be ready
                    state: Waiting
                    ts: 2027-01-02T05:29:06.554013923Z
                  - msg: Waiting for volumes /var/lib, /var/lib/cni, CRI, /var/run, /var/run/lock, /opt to be mounted, network
                    state: Waiting
                    ts: 2027-01-02T05:29:07.554445795Z
                  - msg: Waiting for volumes /opt to be mounted
                    state: Waiting
                    ts: 2027-01-02T05:29:08.554826211Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:29:08.584874723Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:29:08.585185763Z
                  - msg: Process Process(["/bin/containerd" "--address" "/run/containerd/containerd.sock" "--config" "/etc/cri/containerd.toml"]) started with PID 140
                    state: Running
                    ts: 2027-01-02T05:29:08.851906787Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:29:09.688083391Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:29:09.688022137Z
            - id: kubelet
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:29:08.014999267Z
                  - msg: Waiting for volumes /var/lib, KUBELET, LOG, /var/log/audit, /var/log/containers, /var/log/pods, /var/lib/kubelet/seccomp, /var/lib/kubelet/seccomp/profiles, /var/log/audit/kube, /var/mnt to be mounted, service "cri" to be "up", time sync, network
                    state: Waiting
                    ts: 2027-01-02T05:29:08.015260643Z
                  - msg: Waiting for service "cri" to be "up"
                    state: Waiting
                    ts: 2027-01-02T05:29:09.015504753Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:29:09.688826443Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:29:09.776421615Z
                  - msg: Started task kubelet (PID 200) for container kubelet
                    state: Running
                    ts: 2027-01-02T05:29:10.473713839Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:29:11.855569829Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:29:11.855490129Z
            - id: machined
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:29:06.406831587Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:29:06.407029731Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:29:06.407163875Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:29:06.410468835Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:29:07.415192035Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:29:07.415109091Z
            - id: syslogd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:29:06.447253987Z
                  - msg: Waiting for service "machined" to be "up"
                    state: Waiting
                    ts: 2027-01-02T05:29:06.447501795Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:29:07.418441955Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:29:07.418601955Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:29:07.420049635Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:29:08.435289059Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:29:08.435226339Z
            - id: udevd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:29:06.075557859Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:29:06.075878115Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:29:06.242046691Z
                  - msg: Process Process(["/sbin/systemd-udevd" "--resolve-names=never"]) started with PID 42
                    state: Running
                    ts: 2027-01-02T05:29:06.485683939Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:29:06.692273379Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:29:06.692161763Z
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
          version: "16"
          owner: runtime.MachineStatusController
          phase: running
          created: 2027-01-02T05:29:05.967039459Z
          updated: 2027-01-02T05:29:15.048703979Z
        spec:
          yamlSpec: |
            stage: running
            status:
                ready: true
                unmetConditions: []
