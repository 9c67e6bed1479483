/** A placeholder of the cluster's secrets is refused where a node would publish the secret. */
import { expect, test } from "vitest";
import { assertSecretsInPlace } from "../../../../lib/config/secrets/placeholders.ts";

const check = (field: string) => () => assertSecretsInPlace(`machine:\n  ${field}\n`);

test.each([
  ["a list", "certSANs:\n    - <cluster.secret>"],
  ["a label that is named like a credential", "nodeLabels:\n    token: <cluster.secret>"],
  ["a key", "env:\n    <cluster.secret>: a"],
  ["a block scalar", "type: |\n    <cluster.secret>"],
])("a secret in %s is refused", (_, field) => {
  expect(check(field)).toThrow("would reveal a secret");
});

test.each([
  ["a secret in a credential's field", "ca:\n    key: <certs.os.key>"],
  ["a certificate in any field", "nodeAnnotations:\n    a: <certs.os.crt>"],
  ["the cluster's ID in any field", "nodeLabels:\n    a: <cluster.id>"],
])("%s is accepted", (_, field) => {
  expect(check(field)).not.toThrow();
});
