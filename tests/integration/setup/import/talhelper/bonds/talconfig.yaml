clusterName: loom
talosVersion: v1.13.3
kubernetesVersion: v1.36.3
endpoint: https://10.23.0.9:6443
domain: loom.internal
clusterPodNets: [10.69.0.0/16]
clusterSvcNets: [10.96.0.0/16]
cniConfig:
  name: none
nodes:
  - hostname: warp
    ipAddress: 10.23.0.10
    installDiskSelector:
      model: INVENTED SSD*
    controlPlane: true
    nameservers: [10.23.0.1, 9.9.9.9]
    networkInterfaces:
      - interface: bond0
        bond:
          mode: 802.3ad
          xmitHashPolicy: layer3+4
          lacpRate: fast
          miimon: 100
          deviceSelectors:
            - hardwareAddr: "02:00:00:23:*"
              driver: igc
            - busPath: 0000:02:*
        dhcp: true
        dhcpOptions:
          routeMetric: 512
          ipv6: true
        vip:
          ip: 10.23.0.9
        vlans:
          - { vlanId: 10, dhcp: false, mtu: 1500, addresses: [10.23.10.10/24] }
          - vlanId: 20
            dhcp: true
            routes: [{ network: 10.99.0.0/16, gateway: 10.23.20.1, metric: 2048 }]
      - interface: wg0
        mtu: 1420
        addresses: [10.200.0.1/24]
        wireguard:
          privateKey: ${WIREGUARD_KEY}
          listenPort: 51820
          peers:
            - publicKey: YW4gaW52ZW50ZWQgcHVibGljIGtleSwgMzIgYnl0ZXM=
              endpoint: 203.0.113.7:51820
              persistentKeepaliveInterval: 25s
              allowedIPs: [10.200.0.0/24]
  - hostname: weft
    ipAddress: 10.23.0.11
    installDisk: /dev/sda
    networkInterfaces:
      - interface: br0
        bridge:
          interfaces: [eno1, eno2]
          stp: { enabled: true }
        addresses: [10.23.0.11/24, "fd00:23::11/64"]
        routes:
          - network: 0.0.0.0/0
            gateway: 10.23.0.1
          - network: ::/0
            gateway: fd00:23::1
      - deviceSelector:
          physical: true
          permanentAddr: "02:00:00:23:11:99"
        addresses: [10.24.0.11]
        mtu: 9000
patches:
  - |-
    cluster:
      proxy: { disabled: true }
      coreDNS: { disabled: true }
controlPlane:
  extensionServices:
    - &ups
      name: nut-client
      configFiles:
        - content: |-
            MONITOR ups@10.23.0.2 1 monitor ${UPS_PASSWORD} secondary
            SHUTDOWNCMD "/sbin/poweroff"
          mountPath: /usr/local/etc/nut/upsmon.conf
worker:
  extensionServices: [*ups]
  disableSearchDomain: true
  ingressFirewall:
    defaultAction: block
    rules:
      - name: apid
        portSelector: { ports: [50000-50001], protocol: tcp }
        ingress: [{ subnet: 10.23.0.0/16 }]
