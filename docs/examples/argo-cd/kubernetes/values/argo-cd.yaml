dex:
  enabled: false
notifications:
  enabled: false
