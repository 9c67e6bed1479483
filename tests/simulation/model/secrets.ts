/** The Secrets in etcd, each with the key that has encrypted it. It uses no production code. */
import { ApiError } from "../../../lib/util/errors.ts";
import type { Machine } from "./machine.ts";
import type { Json, MachineConfig } from "./machine-config.ts";

/** Lists a config's keys for Secrets. The first one encrypts. */
function keysIn(config: MachineConfig | undefined): string[] {
  const entries = config?.ofKind("KubeEtcdEncryptionConfig")[0]?.config.resources ?? [];
  const providers: Json[] = entries
    .filter(({ resources }: Json) => resources.includes("secrets"))
    .flatMap((entry: Json) => entry.providers);
  const keys = providers.flatMap((each) => each.secretbox?.keys ?? "identity");
  return keys.length > 0 ? keys.map((key) => JSON.stringify(key)) : ['"identity"'];
}

/** The API server's list has this many Secrets on a page. */
const pageSize = 2;

/** The stored Secrets of the namespace `apps`. */
export class Secrets {
  /** The names of the Secrets whose update an admission webhook denies. */
  readonly denied = new Set<string>();
  readonly #stored = new Map<string, { key: string; version: number }>();

  /** Writes a Secret through a machine's API server, which skips a write that changes nothing. */
  write(name: string, server: Machine): Json {
    if (this.denied.has(name)) throw new ApiError(400, "admission webhook denied the request");
    const [key = ""] = keysIn(server.staticPodConfig.value);
    const old = this.#stored.get(name);
    if (old) this.#read(name, server);
    if (old?.key !== key) this.#stored.set(name, { key, version: (old?.version ?? 0) + 1 });
    return this.#read(name, server);
  }

  /** Answers a request for one page of all Secrets. */
  list(path: string, server: Machine): Json {
    const start = Number(/continue=(\d+)/.exec(path)?.[1] ?? 0);
    const names = [...this.#stored.keys()];
    const end = start + pageSize;
    const items = names.slice(start, end).map((name) => this.#read(name, server));
    return { items, metadata: end < names.length ? { continue: String(end) } : {} };
  }

  /** Lists the Secrets that an API server with this config cannot read. */
  unreadableWith(config: MachineConfig | undefined): string[] {
    const keys = keysIn(config);
    return [...this.#stored].flatMap(([name, { key }]) => (keys.includes(key) ? [] : name));
  }

  #read(name: string, server: Machine): Json {
    if (this.unreadableWith(server.staticPodConfig.value).includes(name))
      throw new ApiError(500, "no matching key was found for the provided Secretbox transformer");
    const resourceVersion = String(this.#stored.get(name)?.version);
    return { metadata: { name, namespace: "apps", resourceVersion } };
  }
}
