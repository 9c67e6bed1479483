/**
 * What the API servers know before an upgrade: the beta and alpha APIs that they serve, the requests
 * that each has counted, and the objects that their admission rejects.
 */

import type { ApiError } from "../../../lib/util/errors.ts";
import type { Machine } from "./machine.ts";
import type { Json } from "./machine-config.ts";

/** A resource that is not stable everywhere. */
export interface ServedResource {
  readonly group: string;
  readonly resource: string;
  readonly kind: string;
  /** The preferred version first. */
  readonly versions: readonly string[];
  /** The release that removes a version, if the API server calls that version deprecated. */
  readonly removedIn?: Readonly<Record<string, string>>;
  readonly objects?: readonly string[];
}

interface Request {
  readonly served: ServedResource;
  readonly version: string;
  readonly verb: string;
  readonly server: Machine;
  /** Identifies the API server's process, whose end takes the count with it. */
  readonly startedAt: number;
}

export class ApiUse {
  readonly resources: ServedResource[] = [];
  /** Returns the error with which validation or a webhook rejects an object of a manifest. */
  rejectionOf: (object: Json) => ApiError | undefined = () => undefined;
  readonly #requests: Request[] = [];

  /** Counts a request. A `WATCH` stays open. */
  request(server: Machine, served: ServedResource, version: string, verb: string): void {
    this.#requests.push({
      served,
      version,
      verb,
      server,
      startedAt: server.apiServer.followsSince,
    });
  }

  /** Answers a read of the metrics, or of one of `resources`. Undefined for any other. */
  read(path: string, server: Machine): Json {
    if (path === "/metrics") return this.#metricsOf(server);
    if (this.resources.length === 0) return undefined;
    const [, root, group, version, resource] = path.split("/");
    const inGroup = this.resources.filter((each) => root === "apis" && each.group === group);
    if (inGroup.length === 0) return undefined;
    const versions = new Set(inGroup.flatMap((each) => each.versions));
    if (!version) return { versions: [...versions].map((each) => ({ version: each })) };
    const inVersion = inGroup.filter((each) => each.versions.includes(version));
    const listed = ({ resource: name, kind }: ServedResource) => ({ name, kind, verbs: ["list"] });
    if (!resource) return { resources: inVersion.map(listed) };
    const served = inVersion.find((each) => each.resource === resource);
    if (!served) return undefined;
    this.request(server, served, version, "LIST");
    return { items: (served.objects ?? []).map((name) => ({ metadata: { name } })) };
  }

  #metricsOf(machine: Machine): string {
    const counted = this.#requests.filter(
      ({ server, startedAt }) => server === machine && startedAt === machine.apiServer.followsSince,
    );
    // The garbage collector watches every resource in its preferred version.
    const collector = this.resources.map((served) => ({
      served,
      version: served.versions[0] as string,
      verb: "LIST",
    }));
    const lines = [...collector, ...counted].flatMap(({ served, version, verb }) => {
      const api = `group="${served.group}",resource="${served.resource}",version="${version}"`;
      if (verb === "WATCH") return `apiserver_longrunning_requests{${api},verb="WATCH"} 1`;
      const release = served.removedIn?.[version];
      return [
        `apiserver_request_total{code="200",${api},verb="${verb}"} 1`,
        release ? `apiserver_requested_deprecated_apis{${api},removed_release="${release}"} 1` : [],
      ].flat();
    });
    return ["# TYPE apiserver_request_total counter", ...lines, ""].join("\n");
  }
}
