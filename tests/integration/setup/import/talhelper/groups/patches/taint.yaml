machine:
  nodeTaints:
    harbour.example.org/vpn: "true:NoSchedule"
