import { generateKeyPairSync } from "node:crypto";
import { expect, test, vi } from "vitest";
import { parse } from "yaml";
import { extractSecrets } from "../../../../lib/config/machines/generate.ts";
import { secretsOf } from "../../../../lib/setup/import/read.ts";
import { secretsFile } from "../../../support/project.ts";
import { caWith } from "../../config/secrets/certificates.fixtures.ts";

// Only talosctl 1.15 and later can read a machine config with such a CA.
vi.mock("../../../../lib/config/machines/generate.ts");

test("a machine config with a post-quantum Talos CA is not imported", async () => {
  const bundle = parse(secretsFile);
  bundle.certs.os = caWith(generateKeyPairSync("ml-dsa-65").privateKey);
  vi.mocked(extractSecrets).mockResolvedValue(bundle);
  await expect(secretsOf("")).rejects.toThrow("rotate-ca --with-pqc=false");
});
