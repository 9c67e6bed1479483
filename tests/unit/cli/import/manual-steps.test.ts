/** The parts of a bootstrap that an import names, but does not evaluate. */
import { expect, test } from "vitest";
import { findManualSteps } from "../../../../cli/import/manual-steps.ts";
import { type Files, fluxProject } from "../../config/apps/flux/fixtures.ts";

const stepsIn = (files: Files) => findManualSteps(fluxProject(files));

test("the commands of a bootstrap are located, and not quoted", () => {
  const [step, ...others] = stepsIn({
    ".taskfiles/flux.yaml": "desc: Bootstrap\ncmds:\n  - helm --debug install a b",
    "README.md": "Bootstrap:\nkubectl -n a create secret generic b --from-literal=c=planted",
    "scripts/bootstrap.sh":
      "# kubectl apply\nkubectl get nodes\nkubectl apply -f $url\ncilium install",
  });
  expect(others).toEqual([]);
  expect(step?.detail.split("\n").slice(1)).toEqual([
    "../scripts/bootstrap.sh:3,4",
    "../.taskfiles/flux.yaml:3",
    "../README.md:2",
  ]);
  expect(step?.detail).not.toContain("planted");
});

test("other scripts, manifests and helmfiles are no step", () => {
  const command = "kubectl apply -f a";
  const files = {
    "scripts/debug.sh": command,
    "bootstrap/job.yaml": `kind: Job\ncommand: ${command}`,
    "bootstrap/helmfile.yaml": `releases: [{ hooks: [{ command: ${command} }] }]`,
  };
  expect(stepsIn(files)).toEqual([]);
});

test.each([
  ["SealedSecret", "bitnami.com/v1alpha1"],
  ["SopsSecret", "isindir.github.com/v1alpha3"],
])("a %s needs its controller's key", (kind, apiVersion) => {
  expect(stepsIn({ "apps/a.yaml": `apiVersion: ${apiVersion}\nkind: ${kind}` })).toEqual([
    { path: `${kind}s`, detail: expect.stringContaining("current key") },
  ]);
});
