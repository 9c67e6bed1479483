/**
 * Keeps a proxy from cutting workers off from trustd. At each boot, a worker gets the certificate of
 * its Talos API from any control plane node, by that node's IP address, and through its proxy unless
 * `no_proxy` has the address. Without a certificate, only a reset at the console reaches the worker.
 *
 * @see `NewConnection` in Talos's pkg/grpc/middleware/auth/basic/basic.go
 */

import { isExempt } from "../../clients/net/proxy.ts";
import { overrideFor } from "../../config/checks.ts";
import { isReference } from "../../config/secrets/references.ts";
import { type ProxySettings, proxySettingsIn } from "../../machine-config/proxy.ts";
import { hostPort } from "../../util/address.ts";
import {
  type Declared,
  hostnamesOf,
  isControlPlane,
  type NodeRef,
  type NodeSpec,
} from "../model/declared.ts";
import { aboutNodes, type Finding, refusal } from "../model/finding.ts";
import type { Observed } from "../observe/observe.ts";
import { edit } from "../stop/remedy.ts";
import { configsOf } from "./config-edit.ts";

const trustdPort = "50001";

/** Whether a node would ask its proxy for each of these trustd addresses. */
const asksProxy = (settings: ProxySettings | undefined, addresses: readonly string[]): boolean =>
  settings !== undefined &&
  !addresses.some((each) =>
    isExempt(new URL(`https://${hostPort(each, trustdPort)}`), settings.noProxy),
  );

/** A proxy's URL without its login. A new password does not change where the proxy connects to. */
const serverOf = (settings: ProxySettings | undefined) =>
  settings?.proxy.replace(/(?<=^|\/\/)[^/]*@/, "");

const problem =
  "no_proxy lacks the control plane, so a worker asks the proxy for its certificate at each " +
  "boot. Unless the proxy connects to the control plane, the worker's Talos API never starts";

function adviceFor(nodes: readonly NodeSpec[]): string {
  const addresses = nodes.filter(isControlPlane).map(({ address }) => address);
  return `Add the nodes' subnet to no_proxy, or at least ${addresses.join(",")}. Names do not count.`;
}

/** Refuses a run after which workers would ask a proxy for trustd, unless they ask that one now. */
export function checkTrustdProxy({ nodes }: Declared, observed: Observed): Finding[] {
  const all = nodes.map((node) => configsOf(node, observed));
  const controlPlane = all.filter(({ node }) => isControlPlane(node));
  const addresses = controlPlane.flatMap((each) => each.addresses);
  const workers = all.filter(({ node }) => !isControlPlane(node) && !node.paused);
  const cutOff = workers.filter(({ node, config, active, isMember }) => {
    const next = proxySettingsIn(config, node.schematic);
    if (!asksProxy(next, addresses)) return false;
    if (!isMember) return true;
    // A member that does not answer gets no change, and is checked when it is back.
    const machine = observed.nodes.get(node.hostname);
    if (machine?.state !== "configured" || !active) return false;
    const now = proxySettingsIn(active, machine.reportedSchematic ?? node.schematic);
    return !asksProxy(now, addresses) || serverOf(now) !== serverOf(next);
  });
  if (cutOff.length === 0) return [];
  const finding = refusal({ check: "trustd-proxy", subject: "" }, problem, edit(adviceFor(nodes)));
  return [aboutNodes(hostnamesOf(cutOff.map(({ node }) => node)), finding)];
}

/**
 * Refuses to remove the last control plane node that workers reach without their proxy. No later
 * plan would notice, because it cannot tell such a worker from one whose proxy has always worked.
 *
 * @param remaining - The addresses of the other control plane nodes.
 * @param workerConfigs - The workers' active configs.
 */
export function checkTrustdWithout(
  removed: NodeRef,
  remaining: readonly string[],
  workerConfigs: readonly string[],
): Finding[] {
  const isCutOff = workerConfigs
    .map((config) => proxySettingsIn(config, ""))
    .some((settings) => !asksProxy(settings, [removed.address]) && asksProxy(settings, remaining));
  if (!isCutOff) return [];
  const advice = `Add the nodes' subnet to no_proxy, or at least ${remaining.join(",")}, and apply that.`;
  const message = `without ${removed.hostname}, ${problem}`;
  return [refusal({ check: "trustd-proxy", subject: "" }, message, edit(advice))];
}

/** Warns of the same without a cluster, which alone shows whether such a proxy already works. */
export function warnOfTrustdProxy({ nodes, cluster }: Declared): string[] {
  if (cluster.allow.includes(overrideFor("trustd-proxy", ""))) return [];
  const addresses = nodes.filter(isControlPlane).map(({ address }) => address);
  const cutOff = nodes.filter((node) => {
    const settings = proxySettingsIn(node.machineConfig, node.schematic);
    // Without the secrets, a reference says nothing about its value.
    return (
      !isControlPlane(node) && !isReference(settings?.noProxy) && asksProxy(settings, addresses)
    );
  });
  if (cutOff.length === 0) return [];
  return [`${hostnamesOf(cutOff).join(", ")}: ${problem}. ${adviceFor(nodes)}`];
}
