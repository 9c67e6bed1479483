import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, test } from "vitest";
import { factoryWarnings } from "../../../../lib/config/machines/factory-catalog.ts";
import { parseSchematic } from "../../../../lib/config/machines/schematic.ts";
import { project } from "../../../support/project.ts";

const lists: Record<string, string[]> = {
  "/version/v1.14.1/overlays/official": ["rpi_generic", "rpi_5"],
  "/version/v1.14.1/extensions/official": ["amd-ucode", "i915", "iscsi-tools"].map(
    (name) => `siderolabs/${name}`,
  ),
};
const extension = (name: string) =>
  `customization: { systemExtensions: { officialExtensions: [${name}] } }`;
const overlay = (name: string) => `overlay: { image: siderolabs/sbc-raspberrypi, name: ${name} }`;

test.each([
  [extension("siderolabs/i915-ucode"), /^$/],
  [extension("siderolabs/amdgpu-firmware"), /no extension .* v1.14.1$/],
  [extension("siderolabs/xe-ucode"), /no extension .* v1.14.1$/],
  [extension("siderolabs/iscsi-tool"), /did you mean siderolabs.iscsi-tools/],
  [extension("iscsi-tools"), /did you mean siderolabs.iscsi-tools/],
  [overlay("rpi_generic"), /^$/],
  [overlay("rpi_4"), /no overlay rpi_4 .* It has rpi_generic, rpi_5$/],
])("the warnings about %s match %s", async (text, expected) => {
  await using server = createServer(({ url = "" }, response) =>
    response.end(JSON.stringify(lists[url]?.map((name) => ({ name })))),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const imageFactoryUrl = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const settings = { imageFactoryUrl, talosVersion: "v1.14.1" };
  const warnings = await factoryWarnings(project({}), settings, [parseSchematic("s.yaml", text)]);
  expect(warnings.join()).toMatch(expected);
});
