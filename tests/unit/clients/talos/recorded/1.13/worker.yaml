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
      modified: "1798867221"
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
      modified: "1798867112"
      relativeName: kubelet.crt
    - name: /var/lib/kubelet/pki/kubelet.key
      size: "1679"
      mode: 384
      modified: "1798867112"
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
                    ts: 2027-01-02T05:18:02.756025997Z
                  - msg: Waiting for service "containerd" to be "up", api certificates, config to be ready
                    state: Waiting
                    ts: 2027-01-02T05:18:02.756458893Z
                  - msg: Waiting for api certificates, config to be ready
                    state: Waiting
                    ts: 2027-01-02T05:18:04.756844173Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:15.772458082Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:15.773733830Z
                  - msg: Started task apid (PID 145) for container apid
                    state: Running
                    ts: 2027-01-02T05:18:17.029204656Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:21.828130529Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:21.828057560Z
            - id: auditd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:02.772205197Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:02.772761997Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:02.773007245Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:18:02.776338829Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:03.780256141Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:03.780170381Z
            - id: containerd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:02.702797709Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:02.703329165Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:02.703541645Z
                  - msg: Process Process(["/bin/containerd" "--address" "/system/run/containerd/containerd.sock" "--state" "/system/run/containerd" "--root" "/system/var/lib/containerd"]) started with PID 41
                    state: Running
                    ts: 2027-01-02T05:18:02.956142477Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:03.800772493Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:03.800684941Z
            - id: cri
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:04.715560077Z
                  - msg: Waiting for volumes /var/lib, /var/lib/cni, /var/lib/containerd, /var/run, /var/run/lock, /etc/cni, /etc/kubernetes, /usr/libexec/kubernetes, /opt to be mounted, network
                    state: Waiting
                    ts: 2027-01-02T05:18:04.716141197Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:05.174676365Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:05.175032205Z
                  - msg: Process Process(["/bin/containerd" "--address" "/run/containerd/containerd.sock" "--config" "/etc/cri/containerd.toml"]) started with PID 94
                    state: Running
                    ts: 2027-01-02T05:18:05.212618381Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:06.591952143Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:06.591860409Z
            - id: kubelet
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:05.738612621Z
                  - msg: Waiting for volumes /var/lib, /var/lib/kubelet, /var/log, /var/log/audit, /var/log/containers, /var/log/pods, /var/lib/kubelet/seccomp, /var/lib/kubelet/seccomp/profiles, /var/log/audit/kube, /var/mnt to be mounted, service "cri" to be "up", time sync, network
                    state: Waiting
                    ts: 2027-01-02T05:18:05.739651213Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:06.593400913Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:30.376546987Z
                  - msg: Started task kubelet (PID 198) for container kubelet
                    state: Running
                    ts: 2027-01-02T05:18:30.975836158Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:32.447467621Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:32.447387747Z
            - id: machined
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:02.735734669Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:02.736270477Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:02.736529549Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:18:02.753618829Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:03.743853709Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:03.743612045Z
            - id: syslogd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:02.777673101Z
                  - msg: Waiting for service "machined" to be "up"
                    state: Waiting
                    ts: 2027-01-02T05:18:02.778151565Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:03.749242253Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:03.749962381Z
                  - msg: Service started as goroutine
                    state: Running
                    ts: 2027-01-02T05:18:03.752122509Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:04.753366925Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:04.753281165Z
            - id: udevd
              state: Running
              events:
                events:
                  - msg: Starting service
                    state: Starting
                    ts: 2027-01-02T05:18:02.710362509Z
                  - msg: Running pre state
                    state: Preparing
                    ts: 2027-01-02T05:18:02.710632333Z
                  - msg: Creating service runner
                    state: Preparing
                    ts: 2027-01-02T05:18:02.852361101Z
                  - msg: Process Process(["/sbin/systemd-udevd" "--resolve-names=never"]) started with PID 47
                    state: Running
                    ts: 2027-01-02T05:18:02.978099597Z
                  - msg: Health check successful
                    state: Running
                    ts: 2027-01-02T05:18:04.000251533Z
              health:
                healthy: true
                lastChange: 2027-01-02T05:18:04.000150925Z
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
          version: "14"
          owner: runtime.MachineStatusController
          phase: running
          created: 2027-01-02T05:18:02.261820301Z
          updated: 2027-01-02T05:21:05.280701850Z
        spec:
          yamlSpec: |
            stage: running
            status:
                ready: true
                unmetConditions: []
