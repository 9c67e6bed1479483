/** A thin client for one Kubernetes API server. */

import { text } from "node:stream/consumers";
import { setTimeout as delay } from "node:timers/promises";
import { hostPort, normalizeAddress } from "../../util/address.ts";
import { ApiError, ClientError } from "../../util/errors.ts";
import { flattenStrings, oneLine } from "../../util/lines.ts";
import { truncate } from "../../util/redact.ts";
import { parseJson } from "../../util/stored.ts";
import { argv } from "../arguments.ts";
import { apiServerPort, type Credentials, kubeconfigFor } from "../credentials.ts";
import { type HttpRequest, sendRequest } from "../net/http.ts";
import { inspectTls, tlsOptionsOf } from "../net/sockets.ts";
import { ProgramError, runProgram } from "../process.ts";
import type { ClusterClock } from "./cluster-clock.ts";

/** The options of one API request. `body` is sent as JSON. */
export interface RequestOptions {
  readonly method?: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  readonly body?: unknown;
  /** The media subtype of a PATCH body. The default is a JSON merge patch. */
  readonly patchType?: string;
  readonly accept?: string;
  /** In milliseconds. The default is ten seconds. */
  readonly timeout?: number;
  /** Sends the request even if the client's abort signal has fired, as it does after Ctrl-C. */
  readonly isCleanup?: boolean;
  /**
   * Keeps the line breaks in the answer, for data that is evaluated or written back. Apply `oneLine`
   * to any part of such an answer that goes into a message.
   */
  readonly verbatim?: boolean;
}

/**
 * A client for one API server. Failures are `ClientError`s, or the subclass `ApiError` if the
 * server answered. Each string in an answer is on one line (util/lines.ts), unless it is `verbatim`.
 */
export interface KubernetesClient {
  /** Returns the parsed JSON, or the text of any other response. */
  request<T>(path: string, options?: RequestOptions): Promise<T>;
  get<T>(path: string, timeoutMs?: number): Promise<T>;
  /** Like `get`, but undefined for a 404. */
  find<T>(path: string, options?: Pick<RequestOptions, "verbatim">): Promise<T | undefined>;
  /** The subject alternative names of the server's certificate. Addresses are normalized. */
  certificateNames(): Promise<string[]>;
  /**
   * Evicts a node's pods, respecting PodDisruptionBudgets.
   *
   * @throws {ClientError} Of the kind `rejected` if pods remain. It names them, and says why.
   */
  drain(nodeName: string, timeoutSeconds: number): Promise<void>;
  /**
   * If set, phoebe's own data that is damaged or too new is reported here and left out, instead of
   * failing the read. Never set it for a command that changes the cluster.
   */
  readonly onUnreadable?: (error: Error) => void;
}

/** Applies a JSON merge patch to a Node. */
export async function patchNode(api: KubernetesClient, name: string, body: object): Promise<void> {
  await api.request(`/api/v1/nodes/${name}`, { method: "PATCH", body });
}

/**
 * Returns the URL of one control plane node's API server. It is reachable before the cluster's
 * shared endpoint is.
 */
export const apiServerUrl = (address: string) => `https://${hostPort(address, apiServerPort)}`;

/** With a bearer token, the client's certificate and key may be empty. */
export type KubernetesLogin = Credentials & { readonly token?: string };

/** The client for a control plane node's API server. It uses HTTPS, and kubectl for drains. */
export class Kubernetes implements KubernetesClient {
  readonly #server: string;
  readonly #credentials: () => Promise<KubernetesLogin>;
  readonly #signal: AbortSignal | undefined;
  readonly #clock: ClusterClock | undefined;

  /** @param clock - Is corrected by each answer to `/readyz`. */
  constructor(
    address: string,
    credentials: KubernetesLogin | (() => Promise<Credentials>),
    signal?: AbortSignal,
    clock?: ClusterClock,
  ) {
    this.#server = apiServerUrl(address);
    this.#credentials = typeof credentials === "function" ? credentials : async () => credentials;
    this.#signal = signal;
    this.#clock = clock;
  }

  async request<T>(path: string, options: RequestOptions = {}): Promise<T> {
    const { method = "GET", body, patchType = "merge-patch+json", timeout = 10_000 } = options;
    const login = await this.#credentials();
    const tls = tlsOptionsOf(login);
    const limit = AbortSignal.timeout(timeout);
    const signal =
      this.#signal && !options.isCleanup ? AbortSignal.any([this.#signal, limit]) : limit;
    const headers = {
      accept: options.accept ?? "application/json",
      ...(login.token ? { authorization: `Bearer ${login.token}` } : {}),
      ...(body ? { "content-type": `application/${method === "PATCH" ? patchType : "json"}` } : {}),
    };

    const url = this.#server + path;
    const request = { method, headers, signal, tls, body: body ? JSON.stringify(body) : "" };
    // Other paths may be proxied to a worker or a tenant's pod, which then writes the headers.
    const correctClock = path === "/readyz" ? this.#clock?.startReading() : undefined;
    const { status, content, date } = await send(url, request).catch((error: Error) => {
      throw this.#unavailable(limit.aborted ? "timed out" : error.message);
    });
    correctClock?.(date);
    if (status < 200 || status >= 300)
      throw new ApiError(status, reasonIn(content), invalidFieldsIn(content), url);
    const answer = content.startsWith("{") ? parseJson(content) : content;
    if (answer === undefined) throw this.#unavailable(`${path} answers with invalid JSON`);
    return (options.verbatim ? answer : flattenStrings(answer)) as T;
  }

  get<T>(path: string, timeoutMs?: number): Promise<T> {
    return this.request(path, { timeout: timeoutMs });
  }

  find<T>(path: string, options?: Pick<RequestOptions, "verbatim">): Promise<T | undefined> {
    return this.request<T>(path, options).catch((error) => {
      if (error instanceof ApiError && error.status === 404) return undefined;
      throw error;
    });
  }

  async certificateNames(): Promise<string[]> {
    const { altNames } = await inspectTls(new URL(this.#server), 10_000).catch((error: Error) => {
      throw this.#unavailable(error.message);
    });
    return altNames.split(", ").map((name) => normalizeAddress(name.replace(/^[^:]*:/, "")));
  }

  async drain(nodeName: string, timeoutSeconds: number): Promise<void> {
    const kubeconfig = kubeconfigFor("cluster", this.#server, await this.#credentials());
    const flags = [
      argv`--ignore-daemonsets --delete-emptydir-data --timeout=${timeoutSeconds}s`,
      // A deleted pod that never terminates is on a broken kubelet, and ends with the reboot.
      argv`--skip-wait-for-delete-timeout=${Math.ceil(timeoutSeconds / 2)}`,
      argv`--kubeconfig=/dev/fd/3`,
    ];
    const options = {
      timeout: timeoutSeconds + 30,
      signal: this.#signal,
      // Standard input, and /dev/fd/3.
      inputs: ["", kubeconfig],
      reopensInput: true,
    };
    await runProgram("kubectl", argv`drain ${nodeName} ${flags}`, options).catch((error) => {
      throw error instanceof ProgramError ? drainError(error.message) : error;
    });
  }

  #unavailable(reason: string): ClientError {
    return new ClientError("unavailable", `${this.#server}: ${reason}`);
  }
}

const maxThrottledRetries = 3;

/**
 * Sends a request and reads the response. Like client-go, retries a 429 that has `Retry-After`. The
 * API server sends one for the first request to a custom resource, while it fills its cache.
 */
async function send(url: string, request: HttpRequest) {
  for (let retries = 0; ; retries++) {
    const response = await sendRequest(new URL(url), request);
    const { statusCode: status = 0, headers } = response;
    const content = await text(response);
    if (status !== 429 || !headers["retry-after"] || retries === maxThrottledRetries)
      return { status, content, date: headers.date };
    await delay(1000, undefined, { signal: request.signal });
  }
}

/** A meta/v1 Status, which is the body of an error. */
interface Status {
  readonly message?: unknown;
  readonly details?: { readonly causes?: readonly { field?: string; message?: string }[] };
}

/** Matches the value in a message such as `Invalid value: "x": must be a number`. */
const quotedValue =
  /^(Invalid value|Unsupported value|Duplicate value|Not found): ("(\\.|[^"\\])*"|[^:]*[{[].*[}\]](?=: |$)|[^:]*)/s;

/** Lists the invalid fields in an error's body. Their values are left out, as they may be secret. */
export function invalidFieldsIn(content: string): string[] {
  const causes = statusIn(content)?.details?.causes;
  return (
    (Array.isArray(causes) ? causes : [])
      .filter((cause) => cause?.field)
      // Some messages go on with a diff, after their first line.
      .map(
        ({ field, message }) =>
          `${field}: ${String(message).replace(quotedValue, "$1").split("\n")[0]}`,
      )
      .map((text) => truncate(oneLine(text), 300))
  );
}

const statusIn = (content: string) => parseJson(content) as Status | undefined;

function reasonIn(content: string): string {
  // /readyz answers with a list of its checks.
  const [failed, ...more] = [...content.matchAll(/^\[-\](\S+)/gm)].map(([, check]) => check);
  if (failed)
    return more.length > 0 ? `${failed} and ${more.length} more checks fail` : `${failed} fails`;

  const message = String(statusIn(content)?.message ?? content);
  return truncate(oneLine(message), 300);
}

const connectionError =
  /connection (to the server|refused)|unable to connect|socks connect|proxyconnect|\bEOF\b/i;

/** Classifies the error output of `kubectl drain`, and extracts the pods that remain. */
function drainError(output: string): ClientError {
  if (connectionError.test(output)) return new ClientError("unavailable", output);

  const pods = [...output.matchAll(/pods\/"([^"]+)" -n "([^"]+)"/g)].map(
    ([, pod, namespace]) => `${namespace}/${pod}`,
  );
  const reasons = output.match(/Cannot evict[^.]*\.|cannot delete [^:]*: [^\s,]+/g) ?? [output];
  const parts = [[...new Set(pods)].join(", "), [...new Set(reasons)].join(" ")];
  return new ClientError("rejected", parts.filter(Boolean).join(": "));
}
