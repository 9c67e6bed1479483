/** Pulumi's provider would take over the fields that kubectl has set, and then delete them. */
import { expect, test } from "vitest";
import { keepUndeclaredFields } from "../../../lib/releases/field-managers.ts";
import { fakeClients, httpError, secret } from "./fixtures.ts";

const owning = (manager: string, ...keys: string[]) => ({
  manager,
  fieldsV1: { "f:data": Object.fromEntries(keys.map((key) => [`f:${key}`, {}])) },
});
const own = owning("pulumi-phoebe", "declared");
const clusterWith = (...managedFields: object[]) =>
  fakeClients([], {
    "/api/v1/namespaces/system/secrets/git": { metadata: { resourceVersion: "7", managedFields } },
  });

test("kubectl's undeclared fields get a manager that the provider leaves alone", async () => {
  const clients = clusterWith(owning("kubectl-edit", "declared", "added"), own);
  await keepUndeclaredFields(clients, secret, own.manager);
  expect(clients.api.request.mock.lastCall?.[1].body.metadata).toEqual({
    resourceVersion: "7",
    managedFields: [owning("kept-7-kubectl-edit", "added"), own],
  });
});

test("an object whose fields are not at risk is not written", async () => {
  const clients = clusterWith(own, owning("kept-7-kubectl-edit", "added"));
  await keepUndeclaredFields(clients, secret, own.manager);
  expect(clients.api.request).not.toHaveBeenCalled();
});

test("the update stops if the fields cannot be protected", async () => {
  const clients = clusterWith(owning("kubectl-edit", "added"));
  clients.api.request.mockRejectedValue(httpError(422));
  await expect(keepUndeclaredFields(clients, secret, own.manager)).rejects.toThrow("refused");
});
