/** Quoted runs of the guides' examples. Each takes a healthy simulated cluster. */
import { writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { onTestFinished, vi } from "vitest";
import { parse, parseAllDocuments } from "yaml";
import { printWipePlan } from "../../../cli/consent.ts";
import { takeSnapshot } from "../../../lib/rollout/gates/snapshot.ts";
import { snapshotsIn } from "../../../lib/rollout/snapshot-store.ts";
import type { Simulation } from "../../simulation/simulation.ts";
import { expectSuccess, previewText } from "../../simulation/support/helpers.ts";
import { project } from "../../support/project.ts";
import { exampleIn } from "../../unit/docs/pages.ts";

/** What `phoebe backup` prints. The real store names the file, on a fixed date. */
export async function backup(sim: Simulation): Promise<string> {
  vi.setSystemTime("2026-11-07T09:30:00Z");
  onTestFinished(() => void vi.useRealTimers());
  const root = project();
  let path = "";
  const { log } = await sim.command(async (context) => {
    const snapshots = snapshotsIn(join(root, "backups"), { ...context.cluster, name: "home" });
    vi.spyOn(context.talos, "snapshotEtcd").mockImplementation(async (_, file) =>
      writeFileSync(file, ""),
    );
    path = await takeSnapshot({ ...context, snapshots }, "by-hand");
  });
  return [...log, relative(root, path)].join("\n");
}

/** What `phoebe restore` lists before its prompt, after c1 and c2 have lost their disks. */
export async function restore(sim: Simulation): Promise<string> {
  sim.wipe("c1");
  sim.wipe("c2");
  sim.wait(120);
  const log = vi.spyOn(console, "log").mockReturnValue();
  onTestFinished(() => log.mockRestore());
  sim.user.askConsent = async (plan) => printWipePlan("home", plan);
  await expectSuccess(sim, sim.restore());
  return log.mock.calls.join("\n");
}

/** The plan for a reboot while a backup fails the guide's VolSync check. */
export function healthCheck(sim: Simulation): Promise<string> {
  const [check] = parse(exampleIn("health-checks", "volsync"))["phoebe:healthChecks"];
  const [api, name] = [`/apis/${check.apiVersion}`, "replicationsources"];
  const status = { conditions: [{ type: "Synchronizing", status: "True" }] };
  const answers = {
    [api]: { resources: [{ name, kind: check.kind, namespaced: true }] },
    [`${api}/${name}`]: { items: [{ metadata: { namespace: "media", name: "photos" }, status }] },
  };
  sim.cluster.addons.read = (_, path) => answers[path];
  sim.stack.healthChecks = [check];
  sim.stack.node("w1").talosVersion = "v1.15.1";
  return previewText(sim);
}

/** The plan for the guide's worker with a static address. */
export function staticAddress(sim: Simulation): Promise<string> {
  const [entry] = parse(exampleIn("networking", "maintenanceAddress"));
  const { hostname, address, maintenanceAddress } = entry;
  Object.assign(sim.addNode(hostname), { address, dhcpAddress: maintenanceAddress });
  Object.assign(sim.stack.node(hostname), entry);
  for (const document of parseAllDocuments(exampleIn("networking", "LinkConfig")))
    sim.stack.patch(document.toJS(), hostname);
  return previewText(sim);
}
