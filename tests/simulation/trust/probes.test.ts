/** What a compromised worker can do to the probes of other nodes. */
import { expect, test } from "vitest";
import { converge, expectFailed, rewriteApi, smallCluster } from "../support/helpers.ts";
import { documentOf } from "../support/links.ts";

test("a worker's config does not choose the arguments of a pod on another node", async () => {
  const sim = await smallCluster();
  const { probePods, workloads } = sim.cluster;
  sim.drift("w1", { machine: { env: { https_proxy: "http://-lp7777:443" } } }, "reboot");
  sim.wait(600);
  workloads.add("Deployment", "app", { on: ["w1"], pinnedBy: "nodeSelector" });
  const [write, onC1] = [probePods.write.bind(probePods), [] as string[]];
  probePods.write = (method, path, body) => {
    if (body.spec?.nodeName === "c1") onC1.push(...(body.spec.containers.at(-1).command ?? []));
    return write(method, path, body);
  };
  // The worker's failure makes phoebe try the same probe on c1.
  sim.after("reboot w1", () => {
    onC1.length = 0;
    probePods.hasEgress = () => false;
  });
  await sim.reboot("w1");
  expect(onC1).toContain("connect");
  expect(onC1).not.toContain("-lp7777");
});

async function withFirewallBetweenC1AndW1() {
  const sim = await smallCluster({ workers: 2 });
  sim.cluster.partitions.add({
    breaks: "traffic",
    cutsOff: ({ hostname, active }, victim) =>
      hostname === "c1" && victim.hostname === "w1" && !!active?.text.includes("max-pods"),
  });
  sim.stack.patch("kubelet", "c1");
  return sim;
}

test("an honest witness gets a firewall between two other nodes rolled back", async () => {
  const sim = await withFirewallBetweenC1AndW1();
  expectFailed(await sim.up(), ["rolled-back", { nodes: ["c1"] }]);
});

test("a lying witness cannot hide that firewall without a warning", async () => {
  const sim = await withFirewallBetweenC1AndW1();
  sim.cluster.partitions.hasLyingWitness = true;
  rewriteApi(/kube-system\/pods\/phoebe-probe-\d+$/, (pod) => {
    // A witness's pod has no `pause` container, so w2 can still pass its own probes.
    const [{ name, state }] = pod.status?.containerStatuses ?? [{}];
    if (pod.spec?.nodeName === "w2" && name === "network" && state?.terminated)
      state.terminated = { exitCode: 11, message: "<0 11>" };
    return pod;
  });
  expect((await converge(sim)).log.join("\n")).toMatch(
    /warning: c1: .*cannot reach a new pod on w1 .*ignored, because the same test fails from w2/,
  );
});

test("a paused worker's link selector does not block phoebe status", async () => {
  const sim = await smallCluster();
  const match = `"${"a".repeat(50)}!".matches("^(a+)+$")`;
  sim.drift("w1", documentOf("LinkAliasConfig", "lan", { selector: { match } }));
  sim.drift("w1", documentOf("LinkConfig", "lan"));
  sim.stack.node("w1").paused = true;
  await expect(sim.status()).resolves.toBeDefined();
});
