machine:
  features:
    hostDNS:
      forwardKubeDNSToHost: false
