import { expect, test } from "vitest";
import { withEtcdOf, withTimeOf } from "../../../lib/machine-config/boot-settings.ts";
import { changesBetween } from "../../../lib/machine-config/parse.ts";

const main = (machine = "", cluster = "") =>
  `version: v1alpha1\nmachine:\n  type: controlplane\n${machine}cluster:\n  id: a\n${cluster}`;
const document = (kind: string, fields: string) =>
  `---\napiVersion: v1alpha1\nkind: ${kind}\n${fields}\n`;
const legacyEtcd = (fields: string) => main("", `  etcd: { ${fields} }\n`);
const etcdDocument = (fields: string) => main() + document("EtcdMemberConfig", fields);
const [oldFlag, newFlag] = ["extraArgs: { old: a }", "extraArgs: { new: a }"];

test.each([
  ["a renamed flag", legacyEtcd(oldFlag), legacyEtcd(newFlag), legacyEtcd(newFlag)],
  ["a removed flag", legacyEtcd(oldFlag), main(), main()],
  ["a new pin", main(), legacyEtcd("image: etcd:v3.6.8"), legacyEtcd("image: etcd:v3.6.8")],
  ["no added flag", main(), legacyEtcd(newFlag), main()],
  [
    "a document's flag in the old form",
    legacyEtcd(oldFlag),
    etcdDocument(newFlag),
    legacyEtcd(newFlag),
  ],
  [
    "a legacy flag in the document",
    etcdDocument(oldFlag),
    legacyEtcd(newFlag),
    etcdDocument(newFlag),
  ],
  [
    "no subnet",
    legacyEtcd(oldFlag),
    legacyEtcd(`${newFlag}, listenSubnets: [192.0.2.0/24]`),
    legacyEtcd(newFlag),
  ],
])("a new minor version of Talos brings %s", (_, active, declared, expected) => {
  expect(changesBetween(withEtcdOf(active, declared, "v1.14.1", "v1.15.0"), expected)).toEqual([]);
  expect(withEtcdOf(active, declared, "v1.14.1", "v1.14.2")).toBe(active);
});

const legacyTime = "  time: { servers: [192.0.2.1] }\n";
const time = document("TimeSyncConfig", "ntp: { servers: [198.51.100.1] }");
const vlan = document("VLANConfig", "name: eth0.2\nparent: eth0\nvlanID: 2");
const label = "  nodeLabels: { rack: a }\n";

test.each([
  ["a server that changes its form", main(legacyTime), main(label) + time, main() + time],
  [
    "the network that a new server may need",
    main(),
    main(label) + time + vlan,
    main() + time + vlan,
  ],
  ["no network without an edit of the time", main(), main(label) + vlan, main()],
])("the time settings include %s", (_, active, declared, expected) => {
  expect(changesBetween(withTimeOf(active, declared), expected)).toEqual([]);
});
