/** Tests the detection of machine config changes that would break a running cluster. */

import { describe, expect, test } from "vitest";
import { generateConfig, generateSecrets } from "../../../lib/config/machines/generate.ts";
import { type Bundle, bundleValues } from "../../../lib/config/secrets/bundle.ts";
import { findImmutableChanges, rotatableSecrets } from "../../../lib/machine-config/immutable.ts";

const endpoint = "https://10.0.0.8:6443";

describe.each(["v1.13", "v1.14"])("with the contract %s", async (talosContract) => {
  // This version's keys are quick to generate.
  const [ours, foreign] = await Promise.all([generateSecrets("v1.6"), generateSecrets("v1.6")]);
  const options = { clusterName: "home", endpoint, kubernetesVersion: "v1.35.1", talosContract };
  const render = (bundle: Bundle) =>
    generateConfig({ ...options, role: "controlplane" }, bundle, []);
  const active = await render(ours);

  /** Takes one value from the other cluster. A certificate and its key go together. */
  function withForeign(key: string): Bundle {
    const [group, name] = key.split(".") as [keyof Bundle, never];
    return { ...ours, [group]: { ...ours[group], [name]: foreign[group][name] } };
  }

  const keys = bundleValues(ours).map(([key]) => key.replace(/\.(crt|key)$/, ""));
  test.each([...new Set(keys)])("another cluster's %s is refused", async (key) => {
    const declared = await render(withForeign(key));
    const refusals = findImmutableChanges(active, declared);
    expect(refusals).toHaveLength(1);
    for (const [name, value] of [ours, foreign].flatMap(bundleValues))
      if (name !== "cluster.id") expect(refusals[0]?.message).not.toContain(value);

    // Consent covers only the secret that it names, and only one that can be rotated.
    const withConsent = (keys: string[]) =>
      findImmutableChanges(active, declared, { allow: keys.map((key) => `rotate/${key}`) });
    expect(withConsent(rotatableSecrets.filter((other) => other !== key))).toEqual(refusals);
    expect(withConsent([key])).toEqual(rotatableSecrets.includes(key) ? [] : refusals);
  });
});
