/** A client that writes and reads all the time, and counts what was confirmed. */
import { Agent, request } from "node:https";
import { setTimeout as delay } from "node:timers/promises";

interface Kubeconfig {
  clusters: { cluster: { server: string; "certificate-authority-data": string } }[];
  users: { user: { "client-certificate-data": string; "client-key-data": string } }[];
}

export class Client {
  /** Numbers of writes that the API server confirmed. */
  readonly confirmed: number[] = [];
  /** The longest time between two reads that succeeded, in milliseconds. */
  longestGap = 0;
  readonly #stop = new AbortController();
  readonly #server: string;
  readonly #access: object;
  #loops: Promise<unknown> = Promise.resolve();

  constructor(kubeconfig: string) {
    const { clusters, users } = JSON.parse(kubeconfig) as Kubeconfig;
    const decode = (base64 = "") => Buffer.from(base64, "base64");
    const [cluster, user] = [clusters[0]?.cluster, users[0]?.user];
    if (cluster === undefined) throw new Error("The kubeconfig names no cluster.");
    const { server, "certificate-authority-data": ca } = cluster;
    this.#server = server;
    this.#access = {
      ca: decode(ca),
      cert: decode(user?.["client-certificate-data"]),
      key: decode(user?.["client-key-data"]),
      agent: new Agent({ keepAlive: true }),
      timeout: 2_000,
    };
  }

  async begin(): Promise<void> {
    await this.#ask("POST", "/api/v1/namespaces", { metadata: { name: "written" } });
    this.#loops = Promise.all([
      this.#repeat(200, () => this.#write()),
      this.#repeat(50, () => this.#read()),
    ]);
  }

  /** Stops, and returns the confirmed writes that are lost. */
  async end(): Promise<number[]> {
    this.#stop.abort();
    await this.#loops;
    const { items } = JSON.parse(await this.#ask("GET", path)) as {
      items: { metadata: { name: string } }[];
    };
    const found = new Set(items.map(({ metadata }) => metadata.name));
    return this.confirmed.filter((number) => !found.has(`write-${number}`));
  }

  #next = 0;
  async #write(): Promise<void> {
    const number = this.#next++;
    await this.#ask("POST", path, { metadata: { name: `write-${number}` } });
    this.confirmed.push(number);
  }

  #last = performance.now();
  async #read(): Promise<void> {
    await this.#ask("GET", `${path}/write-${this.confirmed.at(-1) ?? 0}`);
    this.longestGap = Math.max(this.longestGap, performance.now() - this.#last);
    this.#last = performance.now();
  }

  async #repeat(pause: number, run: () => Promise<void>): Promise<void> {
    while (!this.#stop.signal.aborted) {
      await run().catch(() => undefined); // what was not confirmed may or may not be there
      await delay(pause, undefined, { signal: this.#stop.signal }).catch(() => undefined);
    }
  }

  #ask(method: string, target: string, body?: object): Promise<string> {
    return new Promise((done, fail) => {
      const headers = body ? { "Content-Type": "application/json" } : {};
      const call = request(
        new URL(target, this.#server),
        { ...this.#access, method, headers },
        (response) => {
          let text = "";
          response.setEncoding("utf8").on("data", (more: string) => (text += more));
          response
            .on("error", fail)
            .on("end", () =>
              (response.statusCode ?? 500) < 300 ? done(text) : fail(new Error(text)),
            );
        },
      );
      call.on("timeout", () => call.destroy(new Error("no answer in time")));
      call.on("error", fail).end(body && JSON.stringify(body));
    });
  }
}

const path = "/api/v1/namespaces/written/configmaps";
