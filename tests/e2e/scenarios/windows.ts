/** What a CI job applies outside the maintenance windows, and what it leaves for the next one. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { project } from "../../support/project.ts";
import { type Lab, step } from "../lab.ts";

const cilium = "apps/kube-system/cilium";
const [workload, settings] = ["apps/night/manifests/web.yaml", "apps/day/manifests/map.yaml"];

/** Needs a running cluster with the starter's Cilium. It removes the files that it adds. */
export async function keepToWindows(lab: Lab): Promise<void> {
  const declare = (version: string) => {
    const labels = { app: "web" };
    const containers = [{ name: "web", image: `web:${version}` }];
    const template = { metadata: { labels }, spec: { containers } };
    const spec = { selector: { matchLabels: labels }, template };
    const metadata = { name: "web" };
    lab.write(
      workload,
      JSON.stringify({ apiVersion: "apps/v1", kind: "Deployment", metadata, spec }),
    );
    const data = { version };
    lab.write(settings, JSON.stringify({ apiVersion: "v1", kind: "ConfigMap", metadata, data }));
  };
  const read = (namespace: string, object: string, path: string) =>
    lab.kubectl("get", `--namespace=${namespace}`, object, `--output=jsonpath={${path}}`);
  const readAll = () =>
    Promise.all([
      read("kube-system", "daemonset/cilium", "..priorityClassName"),
      read("night", "deployment/web", "..containers[0].image"),
      read("day", "configmap/web", ".data.version"),
    ]);
  const runJob = async (start: string) => {
    await lab.configure({ maintenance: { windows: [{ start, duration: "1h" }] } });
    const results = project();
    const log = await lab.run("phoebe", "ci", "up", results, "--snapshots", project());
    return { log, report: await lab.run("phoebe", "ci", "report", results) };
  };
  const closed = `0 ${(new Date().getUTCHours() + 12) % 24} * * *`;
  declare("1");
  await lab.upWithoutCheck();

  await step("outside a window, a job leaves only what restarts pods, and succeeds", async () => {
    const values = readFileSync(join(lab.folder, "files", cilium, "values.yaml"), "utf8");
    lab.write(`${cilium}/values.yaml`, `${values}priorityClassName: system-cluster-critical\n`);
    declare("2");
    const { log, report } = await runJob(closed);
    expect(log).not.toContain("error:");
    expect(report).toMatch(
      /⏳.*window at .* UTC: kube-system\/cilium, Deployment.apps\/night\/web/s,
    );
    expect(await readAll()).toEqual(["system-node-critical", "web:1", "2"]);
    expect((await lab.spawn("phoebe", ["status"])).all).toContain("The next maintenance window");
  });

  await step("in the window, a job applies the rest", async () => {
    expect((await runJob("* * * * *")).report).toContain("✅");
    expect(await readAll()).toEqual(["system-cluster-critical", "web:2", "2"]);
    await lab.expectEmptyPreview();
  });
  await lab.configure({ maintenance: { windows: [] } });
  for (const folder of ["apps/night", "apps/day"]) lab.remove(folder);
}
