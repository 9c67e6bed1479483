/** The two revisions of a stack that a rehearsal compares. */
import { existsSync } from "node:fs";
import { join, relative, resolve } from "node:path";
import { readApps } from "../../lib/config/apps/read.ts";
import type { ResolvedSettings } from "../../lib/config/resolve-settings.ts";
import type { Cluster } from "../../lib/config/schema.ts";
import { UserError } from "../../lib/util/errors.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { selectLab } from "../folder.ts";
import { readDeclaredSettings, type SettingsSource } from "../settings.ts";
import { deriveStack } from "../stack.ts";
import type { ChartRequest } from "./charts.ts";
import { checkOut, link } from "./checkout.ts";
import { checkoutFolder, rehearsalFolder } from "./workspace.ts";

/** The folder of the rehearsal's chart archives. */
export const rehearsalMirror = join(rehearsalFolder, "charts");

/** A stack before or after the change. */
export interface Revision {
  /** The folder of its files. */
  readonly project: string;
  readonly stack: string;
  /** YAML values that override its settings in the lab. */
  readonly set: ReadonlyMap<string, string>;
  readonly standIns: boolean;
  /** Its settings as `pulumi up` would see them. */
  readonly declared: ResolvedSettings;
  /** Its settings in the lab. */
  readonly cluster: Cluster;
  /** The `chartMirror` that the user declared. */
  readonly mirror: unknown;
}

/** Which revisions to read. */
export interface RevisionOptions extends Omit<SettingsSource, "project"> {
  /** The commit that the cluster runs now. */
  readonly from: string;
  /** The user's overrides, which apply to both revisions. */
  readonly set?: ReadonlyMap<string, string>;
  /** Whether the stand-ins replace Pulumi's plugins even if those can be downloaded. */
  readonly standIns?: boolean;
}

/** Reads the stack from the working tree (`target`) and from a commit (`base`). */
export async function readRevisions(options: RevisionOptions) {
  const { stack, from } = options;
  const target = await readRevision(projectRoot, options);
  const project = await checkOut(projectRoot, from, checkoutFolder);
  if (!existsSync(join(project, `Pulumi.${stack}.yaml`))) {
    throw new UserError(
      `${from} has no Pulumi.${stack}.yaml. Commit the stack as it runs now, then make the change.`,
    );
  }
  // Link the lab's folder into the checkout, where the lab's relative paths must also resolve.
  link(rehearsalFolder, join(project, relative(projectRoot, rehearsalFolder)));
  return { base: await readRevision(project, options), target };
}

async function readRevision(project: string, options: RevisionOptions): Promise<Revision> {
  const { stack, standIns = false } = options;
  const set = new Map([
    // Use short timeouts: a simulated node or pod that is not ready within seconds is stuck.
    ["nodeTimeout", "180"],
    ["drainTimeout", "60"],
    ...(options.set ?? []),
    ["chartMirror", relative(projectRoot, rehearsalMirror)],
  ]);
  const lab = await selectLab(rehearsalFolder, { stack, set });
  const declared = await readDeclaredSettings(rehearsalFolder, { ...options, project });
  const { cluster } = deriveStack(rehearsalFolder, lab, declared.settings);
  // Disk selectors describe hardware that the lab does not have.
  const nodes = cluster.nodes.map((node) =>
    String(node.installDisk).startsWith("/dev/") ? node : { ...node, installDisk: "/dev/sda" },
  );
  set.set("nodes", JSON.stringify(nodes));
  // The copy stands for a running cluster, which has a CNI even if its stack installs none.
  set.set("allow", JSON.stringify([...cluster.allow, "check/rebuild-cni"]));

  const mirror = options.set?.get("chartMirror") ?? declared.settings.chartMirror;
  return { project, stack, set, standIns, declared, cluster, mirror };
}

/** Lists a revision's charts. Reading its apps may need the lab's tools. */
export function chartsOf({ project, cluster, mirror }: Revision): ChartRequest[] {
  return readApps(project, cluster.apps).releases.map((release) => {
    const source = String(mirror ?? release.repository);
    const isUrl = source.includes("://");
    return { release, source: isUrl ? source : relative(projectRoot, resolve(project, source)) };
  });
}
