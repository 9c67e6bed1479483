import { request } from "node:https";
import { connect } from "node:tls";
import { type ProgramOptions, runProgram } from "../clients/process.ts";
import {
  apiServerPort,
  type Credentials,
  kubeconfigFor,
  readKubeconfig,
} from "../clients/credentials.ts";
import { UserError } from "../config/errors.ts";
import type { NodeInput, Talos } from "./talos.ts";
import { NotYet, stopped } from "./wait.ts";

export interface KubernetesNode {
  readonly metadata: {
    readonly name: string;
    readonly labels?: Record<string, string>;
    readonly annotations?: Record<string, string>;
  };
  readonly spec: {
    readonly unschedulable?: boolean;
    readonly taints?: { readonly key: string; readonly value?: string; readonly effect: string }[];
  };
  readonly status: {
    readonly addresses?: { readonly type: string; readonly address: string }[];
    readonly conditions?: {
      readonly type: string;
      readonly status: string;
      readonly message?: string;
    }[];
    readonly allocatable?: Record<string, string>;
    readonly volumesAttached?: readonly object[];
    readonly nodeInfo: { readonly bootID: string; readonly kubeletVersion: string };
  };
}

export interface Pod {
  readonly metadata: {
    readonly name: string;
    readonly namespace: string;
    readonly annotations?: Record<string, string>;
    readonly labels?: Record<string, string>;
    readonly ownerReferences?: { readonly kind: string; readonly name: string }[];
  };
  readonly spec: {
    readonly containers: { readonly name: string; readonly image: string }[];
  };
  readonly status: {
    readonly conditions?: { readonly type: string; readonly status: string }[];
    readonly containerStatuses?: {
      readonly containerID?: string;
      readonly restartCount?: number;
      readonly lastState?: { readonly terminated?: { readonly finishedAt?: string } };
    }[];
  };
}

interface Metadata {
  readonly name: string;
  readonly namespace?: string;
  readonly labels?: Readonly<Record<string, string>>;
  readonly annotations?: Readonly<Record<string, string>>;
  readonly managedFields?: readonly { readonly manager?: string; readonly apiVersion?: string }[];
}

/** An object, and where the API lists those of its kind. */
export interface Listed {
  readonly path: string;
  readonly plural: string;
  readonly kind: string;
  readonly metadata: Metadata;
}

export const isReady = ({ status }: Pod) =>
  status.conditions?.some(({ type, status: is }) => type === "Ready" && is === "True") ?? false;

/** A control plane node's own API server. The cluster's endpoint may not answer yet. */
export const apiServer = (address: string) => `https://${address}:${apiServerPort}`;

/** An answer other than success. */
export class Refused extends NotYet {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

interface Request {
  readonly method?: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  readonly body?: unknown;
  /** Of the body of a PATCH; without it that is a merge patch. */
  readonly patchType?: string;
  readonly accept?: string;
  /** Milliseconds. */
  readonly timeout?: number;
  /** Whether it is sent although the script has to end. */
  readonly atTheEnd?: boolean;
}

/** One API server. What it does not answer within ten seconds is thrown. */
export class Kubernetes {
  readonly #server: string;
  readonly #credentials: Credentials;

  constructor(address: string, credentials: Credentials) {
    this.#server = apiServer(address);
    this.#credentials = credentials;
  }

  /** Asks for a path of the API; a text that is no JSON is returned as it is. */
  request<T>(
    path: string,
    {
      method = "GET",
      body,
      patchType = "merge-patch+json",
      accept = "application/json",
      timeout = 10_000,
      atTheEnd = false,
    }: Request = {},
  ): Promise<T> {
    const { ca, crt, key } = this.#credentials;
    const [caPem, cert, keyPem] = [ca, crt, key].map((part) =>
      Buffer.from(part, "base64").toString("utf8"),
    );
    const limit = AbortSignal.timeout(timeout);
    const signal = atTheEnd ? limit : AbortSignal.any([stopped, limit]);
    const type = `application/${method === "PATCH" ? patchType : "json"}`;
    // Without a length, Node.js sends the body of a DELETE unframed and the server ignores it.
    const length = body ? Buffer.byteLength(JSON.stringify(body)) : 0;
    const headers = { accept, ...(body ? { "content-type": type, "content-length": length } : {}) };
    return new Promise((resolve, reject) => {
      const fail = (error: Error) =>
        reject(
          new NotYet(
            `${this.#server}: ${error.name === "AbortError" ? "no answer in time" : error.message}`,
          ),
        );
      const call = request(
        `${this.#server}${path}`,
        { method, headers, ca: caPem, cert, key: keyPem, signal },
        (response) => {
          let text = "";
          response.setEncoding("utf8").on("data", (more: string) => (text += more));
          response.on("error", fail).on("end", () => {
            const { statusCode = 0 } = response;
            const answer = text.startsWith("{") ? JSON.parse(text) : text;
            if (statusCode >= 200 && statusCode < 300) return resolve(answer as T);
            // /readyz answers with a list of its checks.
            const [failed, ...more] = [...text.matchAll(/^\[-\](\S+)/gm)].map(([, check]) => check);
            const checks =
              failed &&
              `${failed}${more.length > 0 ? ` and ${more.length} more checks fail` : " fails"}`;
            const why =
              checks ?? (typeof answer === "string" ? answer.replace(/\s+/g, " ") : answer.message);
            reject(
              new Refused(
                statusCode,
                `${this.#server}${path} answers ${statusCode}: ${String(why).trim().slice(0, 300)}`,
              ),
            );
          });
        },
      );
      call.on("error", fail).end(body && JSON.stringify(body));
    });
  }

  /** The names and addresses that its certificate is for. */
  certificateNames(): Promise<string[]> {
    const { hostname: host, port } = new URL(this.#server);
    return new Promise((resolve, reject) => {
      const socket = connect(
        { host, port: Number(port), rejectUnauthorized: false, timeout: 10_000 },
        () => {
          const names = socket.getPeerCertificate().subjectaltname ?? "";
          socket.destroy();
          resolve(names.split(", ").map((name) => name.replace(/^[^:]*:/, "")));
        },
      );
      socket.once("error", (error) => reject(new NotYet(`${this.#server}: ${error.message}`)));
      socket.once("timeout", () => socket.destroy(new Error("no answer in time")));
    });
  }

  get<T>(path: string, timeout?: number): Promise<T> {
    return this.request(path, { timeout });
  }

  /** The same, or undefined where there is no such thing. */
  async find<T>(path: string): Promise<T | undefined> {
    return this.get<T>(path).catch((error) => {
      if (error instanceof Refused && error.status === 404) return undefined;
      throw error;
    });
  }

  async nodes(): Promise<KubernetesNode[]> {
    return (await this.get<{ items: KubernetesNode[] }>("/api/v1/nodes")).items;
  }

  /** A node's Kubernetes Node. Most have the node's name, and are asked for by that. */
  async nodeOf(node: NodeInput): Promise<KubernetesNode | undefined> {
    return (
      (await this.find<KubernetesNode>(`/api/v1/nodes/${node.hostname}`)) ??
      findNode(await this.nodes(), node)
    );
  }

  async pods(selector: string): Promise<Pod[]> {
    return (await this.get<{ items: Pod[] }>(`/api/v1/pods?${selector}`)).items;
  }

  /** All objects that can be listed, without their content, which may be large or secret. A group whose server is away is passed over. */
  async inventory(): Promise<Listed[]> {
    const accept = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    const { groups } = await this.get<{ groups: { preferredVersion: { groupVersion: string } }[] }>(
      "/apis",
    );
    const versions = [
      "/api/v1",
      ...groups.map(({ preferredVersion }) => `/apis/${preferredVersion.groupVersion}`),
    ];
    const found = versions.map(async (version) => {
      const { resources } = await this.get<{
        resources: { name: string; kind: string; verbs: string[] }[];
      }>(version).catch(() => ({
        resources: [],
      }));
      const lists = resources
        .filter(({ name, verbs }) => verbs.includes("list") && !name.includes("/"))
        .map(async ({ name: plural, kind }) => {
          const list = this.request<{ items: { metadata: Metadata }[] | null }>(
            `${version}/${plural}`,
            { accept },
          );
          const { items } = await list.catch(() => ({ items: [] }));
          return (items ?? []).map(({ metadata }) => ({
            path: `${version}/${plural}`,
            plural,
            kind,
            metadata,
          }));
        });
      return (await Promise.all(lists)).flat();
    });
    return (await Promise.all(found)).flat();
  }

  kubectl(
    args: readonly string[],
    options: Pick<ProgramOptions, "timeout" | "onLine"> = {},
  ): Promise<string> {
    const kubeconfig = kubeconfigFor("cluster", this.#server, this.#credentials);
    return runProgram("kubectl", [...args, "--kubeconfig=/dev/fd/3"], {
      timeout: 30,
      ...options,
      signal: stopped,
      inputs: ["", kubeconfig],
    });
  }
}

const connections = new Map<string, Promise<Kubernetes>>();

/** The API server of a control plane node, once it says that it is ready. Talos makes the credentials. */
export async function apiServerOf(talos: Talos, address: string): Promise<Kubernetes> {
  const connect = async () =>
    new Kubernetes(
      address,
      readKubeconfig(await talos.call(address, ["kubeconfig", "--merge=false", "-"])),
    );
  const connection = connections.get(address) ?? connect();
  connections.set(address, connection);
  const kubernetes = await connection.catch((error) => {
    connections.delete(address);
    throw error;
  });
  await kubernetes.get("/readyz");
  return kubernetes;
}

/** The control plane nodes that a node has named, by its address. One that is away cannot name them. */
const known = new Map<string, readonly string[]>();

/** The addresses of the control plane nodes that a node knows of, its own among them. */
export async function controlPlaneKnownTo(
  talos: Talos,
  node: NodeInput,
): Promise<readonly string[]> {
  const before = known.get(node.address);
  if (before) return before;
  const named = await talos
    .get<{ addresses?: string[] }>(node.address, "endpoints")
    .catch(() => []);
  const addresses = new Set([
    ...(node.role === "controlplane" ? [node.address] : []),
    ...named.flatMap(({ spec }) => spec.addresses ?? []),
  ]);
  // A node that has just joined knows itself alone.
  if (addresses.size > 1) known.set(node.address, [...addresses]);
  return [...addresses];
}

/** The first API server that is ready, of those that a node knows of. */
export async function anyApiServer(talos: Talos, node: NodeInput): Promise<Kubernetes> {
  const asked = (await controlPlaneKnownTo(talos, node)).map((address) =>
    apiServerOf(talos, address),
  );
  return Promise.any(asked).catch(({ errors }: AggregateError) => {
    const unexpected = errors.find((error) => !(error instanceof UserError));
    if (unexpected) throw unexpected;
    throw new NotYet(
      `no API server is ready (${errors.map(({ message }) => message).join("; ") || "none is known"})`,
    );
  });
}

/** The API servers that have answered before. */
export async function connected(): Promise<Kubernetes[]> {
  return (await Promise.allSettled(connections.values())).flatMap((one) =>
    one.status === "fulfilled" ? [one.value] : [],
  );
}

/** A node's Kubernetes Node, by its name or by its address. */
export function findNode(
  nodes: readonly KubernetesNode[],
  { hostname, address }: NodeInput,
): KubernetesNode | undefined {
  return (
    nodes.find(({ metadata }) => metadata.name === hostname) ??
    nodes.find(({ status }) =>
      status.addresses?.some((one) => one.type === "InternalIP" && one.address === address),
    )
  );
}

/** Why a Node is not Ready; undefined when it is. */
export function whyNotReady({ status }: KubernetesNode): string | undefined {
  const ready = status.conditions?.find(({ type }) => type === "Ready");
  return ready?.status === "True"
    ? undefined
    : `its Node is not Ready: ${ready?.message || "it has not reported yet"}`;
}

/** Changes annotations of a Node, and whether pods may be scheduled on it. */
export function patchNode(
  kubernetes: Kubernetes,
  { metadata: { name } }: KubernetesNode,
  annotations: object,
  unschedulable?: true | null,
) {
  const spec = unschedulable === undefined ? {} : { spec: { unschedulable } };
  return kubernetes.request(`/api/v1/nodes/${name}`, {
    method: "PATCH",
    body: { metadata: { annotations }, ...spec },
  });
}
