machine:
  time:
    disabled: false
    servers:
      - 10.21.0.1
