# These calls are a part of what record.ts prints for `everything`.
- method: State.List
  request:
    namespace: cluster
    type: Members.cluster.talos.dev
  responses:
    - resource:
        metadata:
          namespace: cluster
          type: Members.cluster.talos.dev
          id: c1
          version: "1"
          owner: cluster.MemberController
          phase: running
          created: 2027-01-03T04:11:01.164949765Z
          updated: 2027-01-03T04:11:01.164820741Z
        spec:
          yamlSpec: |
            nodeId: PD4EOfM7IeXQen0B5jnVzIvJrIeyfVa5W50LC9tUjvZF
            addresses:
                - 10.5.0.11
            hostname: c1
            machineType: controlplane
            operatingSystem: Talos (v1.14.7)
            controlPlane:
                port: 6443
    - resource:
        metadata:
          namespace: cluster
          type: Members.cluster.talos.dev
          id: w1
          version: "1"
          owner: cluster.MemberController
          phase: running
          created: 2027-01-03T04:11:02.434292562Z
          updated: 2027-01-03T04:11:02.434195735Z
        spec:
          yamlSpec: |
            nodeId: fEr43UPOVezCRMEDBsUKeOiruxX352fATqDsIFhBl9VC
            addresses:
                - 10.5.0.21
            hostname: w1
            machineType: worker
            operatingSystem: Talos (v1.14.7)
- method: State.List
  request:
    namespace: k8s
    type: NodeIPs.kubernetes.talos.dev
  responses:
    - resource:
        metadata:
          namespace: k8s
          type: NodeIPs.kubernetes.talos.dev
          id: kubelet
          version: "1"
          owner: k8s.NodeIPController
          phase: running
          created: 2027-01-03T04:11:01.099285509Z
          updated: 2027-01-03T04:11:01.099151877Z
        spec:
          yamlSpec: |
            addresses:
                - 10.5.0.11
- method: State.List
  request:
    namespace: network-config
    type: ResolverSpecs.net.talos.dev
  responses:
    - resource:
        metadata:
          namespace: network-config
          type: ResolverSpecs.net.talos.dev
          id: default/resolvers
          version: "1"
          owner: network.ResolverConfigController
          phase: running
          created: 2027-01-03T04:10:59.347206917Z
          updated: 2027-01-03T04:10:59.346881029Z
        spec:
          yamlSpec: |
            dnsServers: []
            nameServers:
                - addr: 1.1.1.1
                  protocol: Do53
                  tlsServerName: ""
                - addr: 8.8.8.8
                  protocol: Do53
                  tlsServerName: ""
            layer: default
    - resource:
        metadata:
          namespace: network-config
          type: ResolverSpecs.net.talos.dev
          id: dhcp4/vec0/resolvers
          version: "1"
          owner: network.OperatorSpecController
          phase: running
          created: 2027-01-03T04:11:00.619485701Z
          updated: 2027-01-03T04:11:00.619391749Z
        spec:
          yamlSpec: |
            dnsServers:
                - 10.5.0.1
            nameServers:
                - addr: 10.5.0.1
                  protocol: Do53
                  tlsServerName: ""
            layer: operator
- method: State.List
  request:
    namespace: network-config
    type: TimeServerSpecs.net.talos.dev
  responses:
    - resource:
        metadata:
          namespace: network-config
          type: TimeServerSpecs.net.talos.dev
          id: default/timeservers
          version: "1"
          owner: network.TimeServerConfigController
          phase: running
          created: 2027-01-03T04:10:59.338092549Z
          updated: 2027-01-03T04:10:59.337988357Z
        spec:
          yamlSpec: |
            timeServers:
                - time.cloudflare.com
            useNTS: true
            layer: default
    - resource:
        metadata:
          namespace: network-config
          type: TimeServerSpecs.net.talos.dev
          id: dhcp4/vec0/timeservers
          version: "1"
          owner: network.OperatorSpecController
          phase: running
          created: 2027-01-03T04:11:00.619641349Z
          updated: 2027-01-03T04:11:00.619546629Z
        spec:
          yamlSpec: |
            timeServers:
                - 10.5.0.1
            layer: operator
