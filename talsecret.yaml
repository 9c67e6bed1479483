# The output of `talosctl gen secrets`, with each value replaced by a 1Password reference.
# To verify the references, run `phoebe validate --secrets --stack phoebe`.
cluster:
  id: op://homelab/phoebe-talos/cluster.id
  secret: op://homelab/phoebe-talos/cluster.secret
secrets:
  bootstraptoken: op://homelab/phoebe-talos/secrets.bootstraptoken
  secretboxencryptionsecret: op://homelab/phoebe-talos/secrets.secretboxencryptionsecret
trustdinfo:
  token: op://homelab/phoebe-talos/trustdinfo.token
certs:
  etcd:
    crt: op://homelab/phoebe-talos/certs.etcd.crt
    key: op://homelab/phoebe-talos/certs.etcd.key
  k8s:
    crt: op://homelab/phoebe-talos/certs.k8s.crt
    key: op://homelab/phoebe-talos/certs.k8s.key
  k8saggregator:
    crt: op://homelab/phoebe-talos/certs.k8saggregator.crt
    key: op://homelab/phoebe-talos/certs.k8saggregator.key
  k8sserviceaccount:
    key: op://homelab/phoebe-talos/certs.k8sserviceaccount.key
  os:
    crt: op://homelab/phoebe-talos/certs.os.crt
    key: op://homelab/phoebe-talos/certs.os.key
