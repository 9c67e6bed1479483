apiVersion: v1alpha1
kind: Layer2VIPConfig
name: ${CONTROL_PLANE_VIP}
link: enp1s0
