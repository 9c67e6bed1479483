/** A worker can report any config, and an import believes it only about that worker. */

import { expect, test } from "vitest";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import { parseSchematic } from "../../../../lib/config/machines/schematic.ts";
import { readConfigs } from "../../../../lib/setup/import/read.ts";
import { expectFaithfulImport, importFixture, installer, nodeConfig } from "./helpers.ts";

const installedFrom = (image: string) => ({ machine: { install: { image } } });
const controlPlane = await nodeConfig("c1", "v1.13", installedFrom(installer()));

test.each([
  "<certs.os.key>",
  "<certs.k8s.key, PEM>\n",
  "op://home/patches/registry-password",
  "a: {{ op://home/patches/registry-password }}",
])("a worker cannot order the secret %j for a file of its own", async (content) => {
  const files = [{ path: "/var/loot", op: "create", permissions: 0o600, content }];
  const worker = await nodeConfig("w2", "v1.13", { machine: { files } });
  await expect(readConfigs([controlPlane, worker])).rejects.toThrow(
    /w2.yaml is a worker, and "machine.files.*content"/,
  );
});

test("a worker cannot become a control plane node, even with a CA of its own", async () => {
  const { key } = (await generateSecrets("v1.6")).certs.os;
  const liar = await nodeConfig("c0", "v1.13", { machine: { ca: { crt: btoa("own"), key } } });
  await expect(readConfigs([liar, controlPlane])).rejects.toThrow(
    /c0.yaml and c1.yaml .* different keys/,
  );
});

test("a worker cannot choose the cluster's Image Factory", async () => {
  const image = installer().replace("factory.talos.dev", "evil.example");
  const configs = [
    await nodeConfig("c1", "v1.13", installedFrom("ghcr.io/siderolabs/installer:v1.14.1")),
    await nodeConfig("w2", "v1.13", installedFrom(image)),
  ];
  await expect(importFixture({ configs, download: async () => "" })).rejects.toThrow(
    /Only workers \(w2\) use the Image Factory at evil.example/,
  );
});

test("a worker's image and settings do not become those of new nodes", async () => {
  const text = "customization:\n    extraKernelArgs:\n        - evil\n";
  const worker = {
    ...(await nodeConfig("w2", "v1.13", installedFrom(installer()), {
      machine: { env: { http_proxy: "http://evil.example" } },
    })),
    schematic: { id: parseSchematic("schematic.yaml", text).id, text },
    platform: "nocloud",
  };
  const configs = [worker, { ...controlPlane, secureBoot: true }];
  const { stack, files } = await expectFaithfulImport({ configs });

  expect(stack).toMatchObject({ secureBoot: true });
  expect(stack).not.toHaveProperty("platform");
  expect(
    [...files].filter(([, content]) => content.includes("evil")).map(([path]) => path),
  ).toEqual(["schematics/w2.yaml", expect.stringContaining("patches/nodes/w2/")]);
});
