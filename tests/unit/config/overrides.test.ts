import { expect, test } from "vitest";
import { parseCluster } from "../../../lib/config/cluster.ts";
import {
  allowSetting,
  findOverrideProblem,
  isAllowed,
  overrideKinds,
  readAllowVariable,
} from "../../../lib/config/overrides.ts";
import { storageSystems } from "../../../lib/storage/systems.ts";
import { defaultSettings } from "../../support/project.ts";

test.each(overrideKinds)("the example of $form is a name", ({ example }) => {
  expect(findOverrideProblem(example, "run")).toBeUndefined();
});

test.each([
  ["chekc/image-drift/w2", "did you mean check/image-drift/w2?"],
  ["image-drift/w2", "did you mean check/image-drift/w2?"],
  ["check/image-drfit/w2", "did you mean image-drift?"],
  ["check/constructor/w2", "is not for a known check"],
  ["check/role/w2", "cannot be overridden"],
  ["check/firewall/w2", "should be check/firewall/<node>/<port>"],
  ["deploymnet/media/plex=1", "did you mean deployment/media/plex=1?"],
  ["poddisruptionbudget/home/plex", "did you mean pdb/home/plex?"],
  ["skip/drian/w1", "did you mean drain?"],
  ["skip/data/w1", "The choices are lease"],
  ["skip/storage/w1@always", "should be skip/"],
  ["rotate/trustdinfo.tokn", "did you mean trustdinfo.token?"],
  ["rotate/certs.os.key", "does not accept"],
  ["downgrade/1.14.8", "such as downgrade/v1.14.8"],
  ["deployment/plex", "should be deployment/<namespace>/<name>=<pods>"],
  ["deployment/media/plex=0", "should be"],
  ["longhorn/RebuildsFinished=3", "should be"],
  ["all", "is not a known override"],
])("PHOEBE_ALLOW=%s is an error", (name, message) => {
  expect(() => readAllowVariable({ PHOEBE_ALLOW: `check/image-drift/w1,${name}` })).toThrow(
    message,
  );
});

test.each([
  "skip/drain/w1",
  "check/image-drift/w1",
  "rotate/trustdinfo.token",
  "ceph/rook-ceph/rook-ceph/PG_AVAILABILITY=1",
  "ceph/rook-ceph/rook-ceph/MON_DOWN",
  "longhorn/VolumesAvailable=1",
  "ceph/rook-ceph/rook-ceph/PG_DEGRADED=32",
  "ceph/PG_DEGRADED/rook-ceph/MON_DOWN",
  "node/w1/boot",
  "node/w1/cri",
  "node/c1/etcd",
  "node/c1/kube-apiserver",
  "node/w1/kubelet",
  "node/w1/kubelet=1",
  "node/w1/NodeReady",
  "node/w1/disk/wwid",
  "control-plane/etcd/c1",
])("%s may not be in the stack file", (name) => {
  expect(findOverrideProblem(name, "run")).toBeUndefined();
  expect(findOverrideProblem(name, "stack file")).toContain(`set PHOEBE_ALLOW=${name}`);
});

test("the stack file accepts the examples of exactly these kinds of override", () => {
  const accepted = overrideKinds.filter(
    ({ example }) => !findOverrideProblem(example, "stack file"),
  );
  // Each storage system decides this for itself.
  const others = accepted.filter(
    (kind) => !storageSystems.some(({ override }) => override === kind),
  );
  expect(others.map(({ form }) => form.split("/")[0]).join(" ")).toBe(
    "check pdb pod deployment statefulset daemonset controller apiservice service node untested quorum downgrade",
  );
});

test("the stack file's schema refuses an override that is accepted only in PHOEBE_ALLOW", () => {
  const parse = (override: string) => () => parseCluster({ ...defaultSettings, allow: [override] });
  expect(parse("node/c1/nvidia.com/gpu")).not.toThrow();
  expect(parse("node/c1/etcd")).toThrow("PHOEBE_ALLOW=node/c1/etcd");
});

test.each([
  ["statefulset/a/vault=2", "statefulset/a/vault=1", true],
  ["statefulset/a/vault=1", "statefulset/a/vault=2", false],
  ["statefulset/a/vault", "statefulset/a/vault=2", false],
  ["node/w1/gpu", "node/w1/disk/a", false],
  ["check/image-drift/w1", "check/image-drift/w10", false],
])("whether %s allows %s: %s", (allowed, name, expected) => {
  expect(isAllowed([allowed], name)).toBe(expected);
});

test("advice keeps the names that are set, and replaces a smaller size", () => {
  expect(allowSetting(["deployment/a/b=2"], ["check/image-drift/w1", "deployment/a/b=1"])).toBe(
    "PHOEBE_ALLOW=check/image-drift/w1,deployment/a/b=2",
  );
});
