/** The add-ons that a machine config has Talos deploy. */
import { type Documents, settingAt } from "./parse.ts";

/** Whether a control plane node's machine config has Talos deploy a CNI. */
export const deploysCni = (config: Documents) =>
  settingAt(config, ["KubeFlannelCNIConfig"]) !== undefined ||
  (settingAt(config, ["cluster.network"]) !== undefined &&
    settingAt(config, ["cluster.network.cni.name"]) !== "none");

/** Whether Talos deploys kube-proxy. */
export const deploysKubeProxy = (config: Documents) =>
  settingAt(config, ["KubeProxyConfig.enabled"]) !== false &&
  settingAt(config, ["cluster.proxy.disabled"]) !== true;

/** Whether Talos deploys CoreDNS. */
export const deploysCoreDns = (config: Documents) =>
  settingAt(config, ["KubeCoreDNSConfig.enabled"]) !== false &&
  settingAt(config, ["cluster.coreDNS.disabled"]) !== true;
