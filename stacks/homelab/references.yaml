# The output of `talosctl gen secrets`, with each value replaced by a 1Password reference.
# To verify the references, run `phoebe validate --secrets --stack homelab`.
cluster:
  id: op://homelab/homelab-talos/cluster.id
  secret: op://homelab/homelab-talos/cluster.secret
secrets:
  bootstraptoken: op://homelab/homelab-talos/secrets.bootstraptoken
  secretboxencryptionsecret: op://homelab/homelab-talos/secrets.secretboxencryptionsecret
trustdinfo:
  token: op://homelab/homelab-talos/trustdinfo.token
certs:
  etcd:
    crt: op://homelab/homelab-talos/certs.etcd.crt
    key: op://homelab/homelab-talos/certs.etcd.key
  k8s:
    crt: op://homelab/homelab-talos/certs.k8s.crt
    key: op://homelab/homelab-talos/certs.k8s.key
  k8saggregator:
    crt: op://homelab/homelab-talos/certs.k8saggregator.crt
    key: op://homelab/homelab-talos/certs.k8saggregator.key
  k8sserviceaccount:
    key: op://homelab/homelab-talos/certs.k8sserviceaccount.key
  os:
    crt: op://homelab/homelab-talos/certs.os.crt
    key: op://homelab/homelab-talos/certs.os.key
