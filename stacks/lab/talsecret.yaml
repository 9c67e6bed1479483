# An example of a secrets file with 1Password references. The lab uses throwaway secrets instead.
cluster:
  id: op://homelab/lab-talos/cluster.id
  secret: op://homelab/lab-talos/cluster.secret
secrets:
  bootstraptoken: op://homelab/lab-talos/secrets.bootstraptoken
  secretboxencryptionsecret: op://homelab/lab-talos/secrets.secretboxencryptionsecret
trustdinfo:
  token: op://homelab/lab-talos/trustdinfo.token
certs:
  etcd:
    crt: op://homelab/lab-talos/certs.etcd.crt
    key: op://homelab/lab-talos/certs.etcd.key
  k8s:
    crt: op://homelab/lab-talos/certs.k8s.crt
    key: op://homelab/lab-talos/certs.k8s.key
  k8saggregator:
    crt: op://homelab/lab-talos/certs.k8saggregator.crt
    key: op://homelab/lab-talos/certs.k8saggregator.key
  k8sserviceaccount:
    key: op://homelab/lab-talos/certs.k8sserviceaccount.key
  os:
    crt: op://homelab/lab-talos/certs.os.crt
    key: op://homelab/lab-talos/certs.os.key
