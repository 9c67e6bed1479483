# Enable these two controllers if you use image update automation.
imageAutomationController:
  create: false
imageReflectionController:
  create: false
