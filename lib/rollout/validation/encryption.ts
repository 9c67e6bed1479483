/**
 * Checks that each API server can decrypt what the other API servers write to etcd.
 * `findImmutableChanges` checks that a server can still decrypt what it wrote itself.
 */

import {
  describeKey,
  describeResource,
  keysMissingFrom,
  type MissingKey,
  primaryKeysMissingFrom,
} from "../../machine-config/encryption.ts";
import { needsTry } from "../../machine-config/impact.ts";
import { isWithin } from "../../machine-config/lookup.ts";
import { changesBetween, type SettingChange } from "../../machine-config/parse.ts";
import { docLink } from "../../util/paths.ts";
import { isControlPlane } from "../model/declared.ts";
import { type Finding, refusal, warning } from "../model/finding.ts";
import { edit } from "../stop/remedy.ts";
import type { ConfigEdit } from "./config-edit.ts";

const guide = docLink("guides/rotate-credentials.md#rotate-the-etcd-encryption-key");

const keepKey = edit("Keep a copy of that key, because older snapshots need it.");

/** Compares a control plane node's new keys with its old ones, and with the other nodes'. */
export function checkEncryption({ node, active, isMember, peers }: ConfigEdit): Finding[] {
  if (!isControlPlane(node)) return [];
  const declared = node.machineConfig;
  const others = peers.filter((peer) => isControlPlane(peer.node));
  const before = isMember ? active : undefined;
  // Skip an edit that leaves the keys alone, even if the nodes already disagree, as after an
  // import.
  const changesKeys = ({ path }: SettingChange) => isWithin(path, "secretEncryption");
  const changes = before ? changesBetween(before, declared) : [];
  if (before && !changes.some(changesKeys)) return [];

  const describe = ({ resource, key }: MissingKey, writer: string, reader: string) =>
    `${reader} cannot read the ${describeResource(resource)} that ${writer} writes, because it ` +
    `does not have ${describeKey(key)}`;
  const [conflict] = others.flatMap(({ node: { hostname }, config }) => [
    ...primaryKeysMissingFrom(config, declared).map((key) => describe(key, "this node", hostname)),
    ...primaryKeysMissingFrom(declared, config).map((key) => describe(key, hostname, "this node")),
  ]);
  if (conflict) {
    const fix = edit(`All control plane nodes need the same keys. See ${guide}.`);
    return [refusal("encryption-mismatch", conflict, fix)];
  }

  // Talos reverts a config in try mode by itself, which would take the new key away again.
  const [untried] = before ? primaryKeysMissingFrom(before, declared) : [];
  if (untried && needsTry(changes, node.talosVersion)) {
    const message = `it starts to write with ${describeKey(untried.key)}, in an edit that Talos may revert`;
    return [refusal("encryption-key", message, edit("Change the keys in a run of their own."))];
  }

  // The nodes change one after another, so the others may still run their active configs.
  const usedTooEarly = others.flatMap((peer) =>
    peer.isMember && peer.active ? primaryKeysMissingFrom(peer.active, declared) : [],
  );
  // Losing the primary key is left to `findImmutableChanges`.
  const dropped = (before ? keysMissingFrom(declared, before) : []).filter(
    ({ isPrimary }) => !isPrimary,
  );
  return [
    ...usedTooEarly
      .slice(0, 1) // One key is enough, because the advice is the same for all.
      .map(({ resource, key }) =>
        warning(
          `it writes ${describeResource(resource)} with ${describeKey(key)} before all API ` +
            "servers can read them",
          edit(`First add the new key after the current key. See ${guide}.`),
        ),
      ),
    ...dropped.map(({ resource, key }) =>
      warning(
        `${describeKey(key)} is removed, so phoebe first rewrites all ` +
          `${describeResource(resource)}, and takes etcd snapshots`,
        ...(key.provider === "identity" ? [] : [keepKey]),
      ),
    ),
  ];
}
