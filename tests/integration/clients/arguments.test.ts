import { describe, expect, test } from "vitest";
import { pullChart, renderChart } from "../../../lib/clients/helm/charts.ts";
import { Helm } from "../../../lib/clients/helm/install.ts";
import { Kubernetes } from "../../../lib/clients/kubernetes/client.ts";
import { Talos } from "../../../lib/clients/talos/client.ts";
import { loopbackAddresses } from "../../support/loopback.ts";

const option = "--post-renderer=sh";
const refusal = `"${option}" cannot be passed to a program`;

describe("no option is passed in place of", () => {
  const credentials = { ca: "", crt: "", key: "" };
  const release = { namespace: "a", name: option, chart: "a.tgz", values: {} };
  const talos = new Talos(credentials);
  const address = loopbackAddresses.unused;

  test.each<[string, () => Promise<unknown>]>([
    [
      "a release to render",
      () => renderChart({ ...release, kubernetesVersion: "v1.36.0", apiVersions: [] }),
    ],
    [
      "a release to roll back",
      () => new Helm(`https://${address}`, credentials).rollBack(release, 1),
    ],
    [
      "a chart",
      () => pullChart({ repository: `http://${address}`, chart: option, version: "1.0.0" }),
    ],
    ["a node to drain", () => new Kubernetes(address, credentials).drain(option, 1)],
    ["an image", () => talos.pullImage(address, { reference: option, namespace: "cri" })],
    ["an etcd member", () => talos.removeEtcdMember(address, option)],
  ])("%s", (_, call) => expect(call()).rejects.toThrow(refusal));
});
