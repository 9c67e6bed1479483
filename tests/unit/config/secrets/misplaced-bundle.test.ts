/** The cluster's keys in `phoebe:secrets`, but not as its only key `bundle`. */
import { expect, test } from "vitest";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { defaultSettings } from "../../../support/project.ts";

const bundle = "cluster:\n  id: a\n  secret: the-cluster-secret\n";

test.each([
  ["beside the command that they replace", { bundle, command: ["pass", "show", "talos"] }],
  ["as a mapping", { bundle: { cluster: { secret: "the-cluster-secret" } } }],
  ["in place of the file's name", bundle],
])("keys %s are refused without being quoted", (_, secrets) => {
  expect(() => parseCluster({ ...defaultSettings, secrets })).toThrow(
    /^(?!.*the-cluster-secret).*--path phoebe:secrets\.bundle/s,
  );
});
