/**
 * Talos's ingress firewall. It never filters loopback, KubeSpan or SideroLink traffic, nor the
 * replies to a node's own connections.
 *
 * @see `buildIngressChain` in Talos's controllers/network/nftables_chain_config.go
 */
import { subnetContains } from "../util/address.ts";
import { documentsIn } from "./parse.ts";
import { readAll, readSetting } from "./read.ts";

/** A destination of incoming connections. */
export interface Port {
  readonly protocol: "tcp" | "udp";
  readonly number: number;
}

interface Rule {
  readonly name?: string;
  readonly portSelector?: { readonly protocol?: string; readonly ports?: readonly unknown[] };
  readonly ingress?: readonly { readonly subnet?: string; readonly except?: string }[];
}

/** Who may connect to a port. */
export type Access =
  | { readonly from: "anywhere" | "nowhere" }
  | {
      readonly from: "subnets";
      readonly subnets: readonly string[];
      /** The names of the rules that cover the port. */
      readonly rules: readonly string[];
      admits(address: string): boolean;
    };

/** Works out who may connect to a port of a node with this config. */
export function accessTo(config: string, port: Port): Access {
  const documents = documentsIn(config);
  const blocksByDefault = readSetting(documents, "firewallDefault") === "block";
  const rules = (readAll(documents, "firewallRules") as Rule[]).filter((rule) =>
    covers(rule, port),
  );
  if (rules.length === 0) return { from: blocksByDefault ? "nowhere" : "anywhere" };

  // If the default is to block, a rule accepts its subnets. Otherwise it drops all other sources.
  const admits = (address: string) =>
    blocksByDefault
      ? rules.some((rule) => matches(rule, address))
      : rules.every((rule) => matches(rule, address));
  const subnets = rules.flatMap(({ ingress = [] }) =>
    ingress.flatMap(({ subnet }) => subnet ?? []),
  );
  const names = rules.flatMap(({ name }) => name ?? []);
  return { from: "subnets", subnets: [...new Set(subnets)], rules: names, admits };
}

function covers({ portSelector }: Rule, { protocol, number }: Port): boolean {
  return (
    portSelector?.protocol === protocol &&
    (portSelector.ports ?? []).some((range) => {
      const [low = 0, high = low] = String(range).split("-").map(Number);
      return low <= number && number <= high;
    })
  );
}

/** An exception applies to all subnets of its rule. */
const matches = ({ ingress = [] }: Rule, address: string) =>
  ingress.some(({ subnet = "" }) => subnetContains(subnet, address)) &&
  !ingress.some(({ except = "" }) => subnetContains(except, address));
