/** Continuous API traffic, to detect lost writes and downtime during a rollout. */
import { Agent, request } from "node:https";
import { setTimeout as delay } from "node:timers/promises";

interface Kubeconfig {
  clusters: { cluster: { server: string; "certificate-authority-data": string } }[];
  users: { user: { "client-certificate-data": string; "client-key-data": string } }[];
}

const configMapsPath = "/api/v1/namespaces/written/configmaps";

/** Creates and reads numbered ConfigMaps until it is stopped. */
export class TrafficClient {
  /** The sequence numbers of the writes that the API server acknowledged. */
  readonly acknowledged: number[] = [];
  /** The longest time between two successful reads. */
  longestReadGapMs = 0;
  readonly #abort = new AbortController();
  readonly #server: string;
  readonly #requestOptions: object;
  #loops: Promise<unknown> = Promise.resolve();

  constructor(kubeconfig: string) {
    const { clusters, users } = JSON.parse(kubeconfig) as Kubeconfig;
    const decode = (base64 = "") => Buffer.from(base64, "base64");
    const [cluster, user] = [clusters[0]?.cluster, users[0]?.user];
    if (cluster === undefined) throw new Error("The kubeconfig names no cluster.");
    const { server, "certificate-authority-data": ca } = cluster;
    this.#server = server;
    this.#requestOptions = {
      ca: decode(ca),
      cert: decode(user?.["client-certificate-data"]),
      key: decode(user?.["client-key-data"]),
      agent: new Agent({ keepAlive: true }),
      timeout: 2_000,
    };
  }

  async start(): Promise<void> {
    await this.#request("POST", "/api/v1/namespaces", { metadata: { name: "written" } });
    this.#loops = Promise.all([
      this.#repeat(200, () => this.#write()),
      this.#repeat(50, () => this.#read()),
    ]);
  }

  /** Stops the traffic, and returns the acknowledged writes that are missing from the cluster. */
  async stop(): Promise<number[]> {
    this.#abort.abort();
    await this.#loops;
    const { items } = JSON.parse(await this.#request("GET", configMapsPath)) as {
      items: { metadata: { name: string } }[];
    };
    const found = new Set(items.map(({ metadata }) => metadata.name));
    return this.acknowledged.filter((number) => !found.has(`write-${number}`));
  }

  #nextNumber = 0;
  async #write(): Promise<void> {
    const number = this.#nextNumber++;
    await this.#request("POST", configMapsPath, { metadata: { name: `write-${number}` } });
    this.acknowledged.push(number);
  }

  #lastReadAt = performance.now();
  async #read(): Promise<void> {
    await this.#request("GET", `${configMapsPath}/write-${this.acknowledged.at(-1) ?? 0}`);
    this.longestReadGapMs = Math.max(this.longestReadGapMs, performance.now() - this.#lastReadAt);
    this.#lastReadAt = performance.now();
  }

  async #repeat(intervalMs: number, run: () => Promise<void>): Promise<void> {
    while (!this.#abort.signal.aborted) {
      await run().catch(() => undefined); // Requests fail while an API server restarts.
      await delay(intervalMs, undefined, { signal: this.#abort.signal }).catch(() => undefined);
    }
  }

  #request(method: string, target: string, body?: object): Promise<string> {
    return new Promise((resolve, reject) => {
      const headers = body ? { "Content-Type": "application/json" } : {};
      const call = request(
        new URL(target, this.#server),
        { ...this.#requestOptions, method, headers },
        (response) => {
          let text = "";
          response.setEncoding("utf8").on("data", (chunk: string) => (text += chunk));
          response
            .on("error", reject)
            .on("end", () =>
              (response.statusCode ?? 500) < 300 ? resolve(text) : reject(new Error(text)),
            );
        },
      );
      call.on("timeout", () => call.destroy(new Error("The request timed out.")));
      call.on("error", reject).end(body && JSON.stringify(body));
    });
  }
}
