/** The add-ons that a machine config has Talos deploy. */
import { type Documents, readSetting } from "./read.ts";

/** Whether a control plane node's machine config has Talos deploy a CNI. */
export const deploysCni = (config: Documents) =>
  readSetting(config, "cni", "document") !== undefined ||
  (readSetting(config, "podNetwork", "legacy") !== undefined &&
    readSetting(config, "cniName") !== "none");

const isSwitchedOn = (config: Documents, name: "proxySwitch" | "coreDnsSwitch") =>
  readSetting(config, name, "document") !== false && readSetting(config, name, "legacy") !== true;

/** Whether Talos deploys kube-proxy. */
export const deploysKubeProxy = (config: Documents) => isSwitchedOn(config, "proxySwitch");

/** Whether Talos deploys CoreDNS. */
export const deploysCoreDns = (config: Documents) => isSwitchedOn(config, "coreDnsSwitch");
