import { expect, test } from "vitest";
import { advisesNewerDocument } from "../../../lib/machine-config/newer-settings.ts";

test.each([
  [".machine.files is deprecated; use dedicated configuration documents instead", ["v1.13.9"]],
  [".a is deprecated; use a CRIBaseRuntimeSpecConfig document instead", ["v1.13.9"]],
  [".a is deprecated; use SeccompProfileConfig documents instead", ["v1.13.9", "v1.14.1"]],
  ["machine.network.interface.cidr is deprecated, please use addresses", []],
  ["KubeNodeConfig document should set a label", []],
])("%j advises a document that these versions lack: %j", (warning, lacking) => {
  const versions = ["v1.13.9", "v1.14.1", "v1.15.0"];
  expect(versions.filter((version) => advisesNewerDocument(warning, version))).toEqual(lacking);
});
