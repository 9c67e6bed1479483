import { expect, test } from "vitest";
import type {
  KubernetesClient,
  RequestOptions,
} from "../../../../lib/clients/kubernetes/client.ts";
import { rewriteResource } from "../../../../lib/rollout/actions/rewrite-objects.ts";
import { ApiError } from "../../../../lib/util/errors.ts";

const served = (...names: string[]) => ({
  resources: names.map((name) => ({
    name,
    verbs: name.includes("/") ? ["get"] : ["list", "patch"],
  })),
});
const answers: Record<string, object> = {
  "/apis/apiregistration.k8s.io/v1/apiservices": {
    items: [
      { spec: { version: "v1" } },
      { spec: { group: "example.com", version: "v1beta1" } },
      { spec: { group: "example.com", version: "v1" } },
      { spec: { group: "metrics.k8s.io", version: "v1", service: {} } },
    ],
  },
  "/api/v1": served("secrets", "pods/log"),
  "/apis/example.com/v1beta1": served("widgets"),
  "/apis/example.com/v1": served("widgets", "gadgets"),
};

/** Rewrites a resource in a cluster with one object of each kind. Returns the patched paths. */
async function rewrite(resource: string, failure?: Error) {
  const request = async (_: string, { method }: RequestOptions) => {
    if (method === "PATCH" && failure) throw failure;
    const metadata = { name: "a" };
    return method === "PATCH" ? { metadata } : { items: [{ metadata }] };
  };
  const api = { get: async (path: string) => answers[path], request } as KubernetesClient;
  const progress = { finished: new Set<string>(), changed: 0 };
  const rejections = await rewriteResource(api, resource, progress);
  return { paths: [...progress.finished], rejections };
}

const [secret, widget, gadget] = [
  "/api/v1/secrets/a",
  "/apis/example.com/v1/widgets/a",
  "/apis/example.com/v1/gadgets/a",
];

test.each([
  ["secrets", [secret]],
  ["*.", [secret]],
  ["widgets.example.com", [widget]],
  ["*.example.com", [widget, gadget]],
  ["*.*", [secret, widget, gadget]],
  ["widgets.absent.example", []],
])("%s stands for %j", async (resource, paths) => {
  expect(await rewrite(resource)).toEqual({ paths, rejections: [] });
});

test("an object that is deleted meanwhile needs no key", async () => {
  expect((await rewrite("secrets", new ApiError(404, "not found"))).rejections).toEqual([]);
});

test("an invalid object is reported by its fields, without its values", async () => {
  const { rejections } = await rewrite("secrets", new ApiError(422, "hunter2", ["data: Too long"]));
  expect(rejections).toEqual(["the API server rejects an update of secrets/a: data: Too long"]);
});

test("a request without an answer does not count as a rewrite", async () => {
  await expect(rewrite("secrets", new ApiError(503, "busy"))).rejects.toThrow("busy");
});
