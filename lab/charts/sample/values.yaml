data:
  fixed: "1"
neverReady: false
