machine:
  kubelet:
    extraMounts:
      - destination: /var/lib/storage
        type: bind
        source: /var/lib/storage
        options: [bind, rshared, rw]
