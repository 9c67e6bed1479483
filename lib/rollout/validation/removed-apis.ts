/** Refuses a minor version of Kubernetes that removes an API on which something still depends. */

import { commandLine } from "../../util/command-line.ts";
import { abbreviate } from "../../util/strings.ts";
import { type Finding, refusal, warning } from "../model/finding.ts";
import type { MinorUpgrade } from "../model/minor-upgrade.ts";
import type { RemovedApi } from "../observe/removed-apis.ts";
import { repair } from "../stop/remedy.ts";

/** Returns at most one finding for each API. */
export const checkRemovedApiUse = (upgrade: MinorUpgrade, apis: readonly RemovedApi[]): Finding[] =>
  apis.flatMap((api) => judge(upgrade, api) ?? []);

function judge({ minor, declaredKinds }: MinorUpgrade, api: RemovedApi): Finding | undefined {
  const { group, version, resource, survivor, requestedOn, stranded } = api;
  const check = { check: "api-in-use", subject: `${resource}.${group}` } as const;
  const removes = `Kubernetes ${minor} removes ${resource} of ${group}/${version}`;
  if (stranded.length > 0)
    return refusal(
      check,
      `${removes}, and may be unable to read these objects: ${abbreviate(stranded)}`,
      repair("Save those objects, and delete them. Create them in the new API after the upgrade."),
    );
  if (api.isPreferred)
    return warning(
      `${removes}. Kubernetes's own controllers request that API, so phoebe cannot tell whether ` +
        "other clients do",
    );
  if (requestedOn.length === 0) return undefined;

  // phoebe and Talos read and apply a declared object by its name. The files are checked for removed
  // APIs, so such requests are from before the object's apiVersion was corrected.
  const mayBeOwn =
    declaredKinds.includes(`${api.kind}.${group}`) &&
    !api.verbs.some((verb) => verb === "LIST" || verb === "WATCH");
  const servers = `the API server on ${requestedOn.join(", ")}`;
  if (mayBeOwn)
    return warning(
      `${removes}, which ${servers} has served, probably for an earlier version of your manifests`,
    );
  const evidence = api.isWatched
    ? `which a client is watching now. It was requested from ${servers}`
    : `which a client has requested from ${servers}`;
  return refusal(
    check,
    `${removes}, ${evidence}`,
    repair(
      `Update the client${survivor ? ` to use ${group}/${survivor}` : ""}. To find it, search ` +
        `/var/log/audit/kube/kube-apiserver.log on that node for ${version}/. An API server ` +
        "remembers a request until it restarts, so then run " +
        `${commandLine("reboot")} ${requestedOn.join(" ")}`,
    ),
  );
}
