/** What a check finds in Flux's files is left out with a warning, and the stack stays valid. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { openStack, readStack } from "../../../../lib/config/load.ts";
import { defaultSettings, project } from "../../../support/project.ts";
import { manifest } from "../../../unit/config/apps/flux/fixtures.ts";

type Files = Record<string, string>;

const [ofFlux, own] = ["flux/objects.yaml", "apps/web/manifests/objects.yaml"];
const settings = manifest("ConfigMap", { name: "settings", namespace: "web" });
const other = manifest("ConfigMap", { name: "other", namespace: "web" });
const withFlux = (text: string) => ({
  "apps/flux.yaml": `manifests: [${ofFlux}]\n`,
  [ofFlux]: `${other}---\n${text}`,
});
const read = (files: Files) => readStack(project(files), "Pulumi.home.yaml", defaultSettings);

function expectLeftOut(stack: Awaited<ReturnType<typeof read>>, cause: string, kept: string[]) {
  const objects = stack.manifests.flatMap((group) => group.objects);
  expect(objects.map(({ metadata }) => metadata.name)).toEqual(kept);
  expect(stack.unevaluated).toMatchObject([{ causes: [expect.stringContaining(cause)] }]);
  expect(stack.warnings.filter((warning) => warning.includes(cause))).toHaveLength(1);
}

test("of an object that is declared twice, phoebe's own stays", async () => {
  const stack = await read({ ...withFlux(settings), [own]: settings });
  expectLeftOut(stack, `declared twice, also in ${own}`, ["other", "settings"]);
  expect(stack.manifests.map(({ createOnly }) => createOnly)).toEqual([true, undefined]);
});

test("an object that Flux's files repeat is created once", async () => {
  expectLeftOut(await read(withFlux(other)), "declared twice", ["other"]);
});

test("a removed API invalidates the stack only in phoebe's own files", async () => {
  const apiVersion = "flowcontrol.apiserver.k8s.io/v1beta3";
  const old = stringify({ apiVersion, kind: "FlowSchema", metadata: { name: "a" } });
  expectLeftOut(await read(withFlux(old)), "flowcontrol.apiserver.k8s.io/v1", ["other"]);
  await expect(read({ [own]: old })).rejects.toThrow("removed-api");
});

test("a release that repeats Talos's CoreDNS invalidates the stack only if it is managed", async () => {
  const withRelease = (lifecycle: string) => ({
    "patches/controller/dns.yaml": "cluster: { coreDNS: { disabled: false } }\n",
    "apps/kube-system/coredns/release.yaml": stringify({
      chart: "coredns",
      version: "1.0.0",
      repository: "https://helm.example",
      lifecycle,
    }),
  });
  const stack = await read(withRelease("bootstrap"));
  expectLeftOut(stack, "Talos deploys CoreDNS", []);
  expect(stack.unevaluated[0]?.replaces).toEqual(["coredns"]);
  expect(stack.releases.map(({ name }) => name)).toEqual(["cilium"]);
  await expect(read(withRelease("managed"))).rejects.toThrow("duplicate-add-on");
});

test("a Secret that cannot be decrypted keeps the stack closed only in phoebe's own files", async () => {
  const stringData = { key: "ENC[AES256_GCM,data:YQ==,iv:YQ==,tag:YQ==,type:str]" };
  const secret = manifest("Secret", { name: "login" }, { stringData });
  const open = async (files: Files) => {
    const root = project(files);
    execFileSync("talosctl", ["gen", "secrets", "-o", join(root, "plain.yaml")]);
    const values = { ...defaultSettings, secrets: "plain.yaml" };
    return openStack(root, await readStack(root, "Pulumi.home.yaml", values), { charts: false });
  };
  expectLeftOut(await open(withFlux(secret)), ofFlux, ["other"]);
  await expect(open({ [own]: secret })).rejects.toThrow(own);
});
