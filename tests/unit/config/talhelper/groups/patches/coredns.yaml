cluster:
  coreDNS:
    disabled: true
