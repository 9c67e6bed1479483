/** The add-ons that a machine config has Talos deploy. */
import { type Documents, readAll, readSetting } from "./read.ts";

/** Whether a control plane node's machine config has Talos deploy a CNI. */
export const deploysCni = (config: Documents) =>
  readSetting(config, "cni", "document") !== undefined ||
  (readSetting(config, "podNetwork", "legacy") !== undefined &&
    readSetting(config, "cniName") !== "none");

/**
 * Whether a new cluster gets a CNI from this config, which includes an inline manifest with a
 * DaemonSet that mounts the folder of CNI configs. The rebuild check reads such a manifest in full.
 */
export const installsCni = (config: Documents) =>
  deploysCni(config) ||
  readAll(config, "inlineManifests").some((text) => /DaemonSet.*\/etc\/cni\b/s.test(String(text)));

const isSwitchedOn = (config: Documents, name: "proxySwitch" | "coreDnsSwitch") =>
  readSetting(config, name, "document") !== false && readSetting(config, name, "legacy") !== true;

/** Whether Talos deploys kube-proxy. */
export const deploysKubeProxy = (config: Documents) => isSwitchedOn(config, "proxySwitch");

/** Whether Talos deploys CoreDNS. */
export const deploysCoreDns = (config: Documents) => isSwitchedOn(config, "coreDnsSwitch");
