cluster:
  apiServer:
    extraArgs:
      # Route aggregated API requests to pod IPs instead of the cluster IP.
      enable-aggregator-routing: "true"
  controllerManager:
    extraArgs:
      bind-address: 0.0.0.0
  scheduler:
    extraArgs:
      bind-address: 0.0.0.0
    config:
      apiVersion: kubescheduler.config.k8s.io/v1
      kind: KubeSchedulerConfiguration
      profiles:
        - schedulerName: default-scheduler
          pluginConfig:
            - name: PodTopologySpread
              args:
                defaultingType: List
                defaultConstraints:
                  - maxSkew: 1
                    topologyKey: kubernetes.io/hostname
                    whenUnsatisfiable: ScheduleAnyway
  etcd:
    extraArgs:
      # Serve metrics without requiring a client certificate.
      listen-metrics-urls: http://0.0.0.0:2381
