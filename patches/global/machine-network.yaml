# The router's DNS server, with a public one as the fallback.
machine:
  network:
    nameservers:
      - 10.60.0.1
      - 1.1.1.1
