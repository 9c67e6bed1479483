/**
 * Has the cluster of a new lab begin with a snapshot of etcd: `npm run lab -- --snapshot <file>`. It runs in the lab's environment, before
 * `pulumi up`, which then finds a cluster that it takes over.
 *   1. The control plane nodes are configured, and etcd begins with the snapshot
 *   2. Can its Secrets be read?
 *   3. What calls something in the real cluster is taken out, and so are the real machines' Nodes and pods
 */
import { statSync } from "node:fs";
import { resolve } from "node:path";
import { runCommand } from "../cli/run-command.ts";
import { openSelectedStack } from "../cli/stack.ts";
import { ApiError, failedAs, RetryableError } from "../clients/errors.ts";
import { Kubernetes } from "../clients/kubernetes.ts";
import { kubernetesCredentials } from "../config/certificates.ts";
import { UserError } from "../config/errors.ts";
import { sendConfigOnce } from "../rollout/actions/send-config.ts";
import { declare } from "../rollout/declare.ts";
import { isControlPlane, nameOf } from "../rollout/declared.ts";
import { listNodes } from "../rollout/kubernetes.ts";
import { connectStack } from "../rollout/plan-stack.ts";
import { waitFor } from "../rollout/wait.ts";

await runCommand(async () => {
  const snapshot = resolve(process.argv[2] ?? "");
  const stack = await openSelectedStack(undefined);
  const context = await connectStack(stack);
  const { talos } = context;
  const controlPlane = stack.nodes.filter(isControlPlane);
  const [first] = controlPlane;
  if (!first) throw new UserError("No control plane node is declared.");

  // 1.
  await Promise.all(
    declare(stack)
      .nodes.filter(isControlPlane)
      .map(async (node, index) => {
        await fetch(`${stack.imageFactoryUrl}/schematics`, {
          method: "POST",
          body: controlPlane[index]?.schematic.text,
        });
        await waitFor(context, `${nameOf(node)} to boot`, () =>
          talos.maintenance(node.address, ["get", "machinestatus"]),
        );
        await sendConfigOnce(context, node, node.machineConfig, { mode: "maintenance" });
      }),
  );
  await waitFor(context, `${nameOf(first)} to boot with its configuration`, () =>
    talos.call(first.address, ["version"]).catch(() => {
      throw new RetryableError("it installs Talos");
    }),
  );
  // A snapshot is whole pages and a checksum. A copy of the database has none.
  const unchecked = statSync(snapshot).size % 4096 === 0 ? ["--recover-skip-hash-check"] : [];
  await waitFor(context, "etcd to begin with the snapshot", () =>
    talos
      .call(first.address, ["bootstrap", `--recover-from=${snapshot}`, ...unchecked], {
        timeout: 600,
      })
      .catch((error: Error) => {
        if (failedAs(error, "rejected") || /connection refused/.test(error.message)) throw error;
        throw new UserError(`etcd cannot begin with ${snapshot}: ${error.message}`);
      }),
  );

  // 2. An API server that cannot is never ready, and says why before.
  const kubernetes = new Kubernetes(first.address, await kubernetesCredentials(stack.bundle));
  await waitFor(context, "the API server", async () => {
    await kubernetes.get("/api/v1/secrets?limit=1").catch((error) => {
      if (!(error instanceof ApiError) || !/transform|decrypt/.test(error.message)) throw error;
      throw new UserError(
        `The Secrets in ${snapshot} are encrypted with another key than the one in phoebe:secrets. Is it a snapshot of this cluster?`,
      );
    });
    await kubernetes.get("/readyz");
  });

  // 3. Webhooks that admit objects are off in every lab.
  const remove = (path: string) =>
    waitFor(context, path, () => kubernetes.request(path, { method: "DELETE" }));
  const listed = async <T>(path: string) => (await kubernetes.get<{ items: T[] }>(path)).items;
  const services = "/apis/apiregistration.k8s.io/v1/apiservices";
  for (const { metadata, spec } of await listed<{
    metadata: { name: string };
    spec: { service?: object };
  }>(services))
    if (spec.service) await remove(`${services}/${metadata.name}`);
  const definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
  for (const { metadata, spec } of await listed<{
    metadata: { name: string };
    spec: { conversion?: { strategy: string } };
  }>(definitions))
    if (spec.conversion?.strategy === "Webhook")
      await kubernetes.request(`${definitions}/${metadata.name}`, {
        method: "PATCH",
        body: { spec: { conversion: { strategy: "None", webhook: null } } },
      });
  // Pods may need labels that were set by hand, and a worker cannot add taints to a Node that is there.
  const nodes = await listNodes(kubernetes);
  await remove("/api/v1/nodes");
  for (const { metadata, spec } of nodes.filter(({ metadata: { name } }) =>
    stack.nodes.some(({ hostname }) => hostname === name),
  ))
    await kubernetes.request(`/api/v1/nodes/${metadata.name}?fieldManager=lab&force=true`, {
      method: "PATCH",
      patchType: "apply-patch+yaml",
      body: {
        ...{
          apiVersion: "v1",
          kind: "Node",
          metadata: { name: metadata.name, labels: metadata.labels },
        },
        spec: {
          taints: (spec.taints ?? []).filter(({ key }) => !key.startsWith("node.kubernetes.io/")),
        },
      },
    });
  for (const { metadata } of await listed<{ metadata: { name: string } }>("/api/v1/namespaces"))
    await remove(`/api/v1/namespaces/${metadata.name}/pods?gracePeriodSeconds=0`);

  // The lab's machines have come meanwhile.
  const objects = (await kubernetes.inventory()).filter(
    ({ path }) => !/^\/api\/v1\/(nodes|pods)$/.test(path),
  );
  console.log(
    `${objects.length} objects of ${new Set(objects.map(({ path }) => path)).size} kinds came back from ${snapshot}.`,
  );
  return 0;
});
