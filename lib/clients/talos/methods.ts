/**
 * The methods of the Talos API that phoebe calls, none of which changes anything. Apart from files,
 * logs, configs and manifests, each string in an answer is put on one line (util/lines.ts).
 */

import { gunzipSync } from "node:zlib";
import { fromBinary } from "@bufbuild/protobuf";
import { timestampDate, timestampMs } from "@bufbuild/protobuf/wkt";
import { ContainerDriver, type Data } from "../../../sdks/talos-api/common/common_pb.js";
import { MachineService } from "../../../sdks/talos-api/machine/machine_pb.js";
import { MachineConfigSpecSchema } from "../../../sdks/talos-api/resource/config/config_pb.js";
import { TimeService } from "../../../sdks/talos-api/time/time_pb.js";
import { State } from "../../../sdks/talos-api/v1alpha1/state_pb.js";
import { hostOf } from "../../util/address.ts";
import { ClientError } from "../../util/errors.ts";
import { flattenStrings } from "../../util/lines.ts";
import { type Credentials, readKubeconfig } from "../credentials.ts";
import type { EtcdMember, EtcdStatus, FileEntry, ManifestObject, Service } from "./api.ts";
import { maxAnswerBytes } from "./connection.ts";
import { required } from "./errors.ts";
import { type CallOptions, Channel } from "./grpc.ts";
import { quoteEvent } from "./logs.ts";
import {
  parseManifest,
  parseSpec,
  type Resource,
  type ResourceType,
  resourceTypes,
  type Spec,
  specSchemas,
} from "./resources.ts";

const machine = MachineService.method;
const inKubernetes = { namespace: "k8s.io", driver: ContainerDriver.CRI };
/** Go's `fs.ModeType`. A regular file has none of these bits. */
const fileTypeBits = 0x8f280000;
const tarHeaderBytes = 512;

/** Calls machines with one set of credentials, or with none. Failures are `ClientError`s. */
export class TalosMethods {
  readonly #channel: Channel;

  /** @param credentials - Undefined for machines in maintenance mode. */
  constructor(credentials: Credentials | undefined, signal?: AbortSignal) {
    this.#channel = new Channel(credentials, signal);
  }

  /**
   * Lists the resources of a type, like `talosctl get`.
   *
   * @throws {ClientError} Of the kind `unsupported` if the machine's Talos lacks the type.
   */
  async get<Type extends ResourceType>(
    address: string,
    name: Type,
    options?: CallOptions,
  ): Promise<Resource<Type>[]> {
    const [namespace, type] = resourceTypes[name];
    const request = { namespace, type };
    const answers = await this.#channel.call(address, State.method.list, request, options);
    return answers.map(({ resource }) => {
      const { id, created } = required(resource?.metadata, name);
      // Stored records have these times in whole seconds.
      const time = created && timestampDate(created).toJSON()?.replace(/\.\d+/, "");
      const spec = decodeSpec(address, name, resource?.spec?.yamlSpec ?? "");
      const documentField = name === "extensions" ? "extraInfo" : undefined;
      return flattenStrings({ metadata: { id, created: time }, spec }, documentField);
    });
  }

  /** Returns the machine configs by their IDs, exactly as the node stores them. */
  async machineConfigs(address: string): Promise<Map<string, string>> {
    const request = { namespace: "config", type: "MachineConfigs.config.talos.dev" };
    const answers = await this.#channel.call(address, State.method.list, request);
    const entries = answers.map(({ resource }): [string, string] => {
      const { protoSpec } = required(resource?.spec, "machine config");
      const spec = decode(address, "config", () => fromBinary(MachineConfigSpecSchema, protoSpec));
      return [resource?.metadata?.id ?? "", Buffer.from(spec.yamlMarshalled).toString()];
    });
    return new Map(entries);
  }

  /** Lists the objects of the bootstrap manifests. Their strings keep their line breaks. */
  async manifests(address: string): Promise<ManifestObject[]> {
    const request = { namespace: "controlplane", type: "Manifests.kubernetes.talos.dev" };
    const answers = await this.#channel.call(address, State.method.list, request);
    return answers.flatMap(({ resource }) =>
      decode(address, "manifests", () => parseManifest(resource?.spec?.yamlSpec ?? "")),
    );
  }

  async version(address: string): Promise<{ tag: string; arch: string }> {
    const { version } = messageIn(await this.#channel.call(address, machine.version, {}));
    return { tag: required(version?.tag, "Talos version"), arch: version?.arch ?? "" };
  }

  async services(address: string): Promise<Service[]> {
    const { services } = messageIn(await this.#channel.call(address, machine.serviceList, {}));
    return services.map(({ id: name, state, health, events }) => {
      const result = health?.unknown ? undefined : health?.healthy;
      const failing = result === false;
      // Talos records an event when the result of a health check changes, and not for each check.
      const { msg: lastEvent, ts: time } = events?.events.at(-1) ?? {};
      const age = time && Math.round((Date.now() - timestampMs(time)) / 1000);
      return {
        name,
        state,
        healthy: result === true,
        failing,
        // The age is negative if the node's clock is ahead.
        ...(failing && age !== undefined && age >= 0 && { failingSeconds: age }),
        lastEvent: lastEvent && quoteEvent(name, lastEvent),
      };
    });
  }

  /** @see The events in Talos's internal/app/machined/pkg/system/runner/restart/restart.go */
  async serviceExits(address: string): Promise<Record<string, number[]>> {
    const { services } = messageIn(await this.#channel.call(address, machine.serviceList, {}));
    const entries = services.map(({ id, events: { events = [] } = {} }) => {
      const exits = events
        .slice(events.findLastIndex(({ state }) => state === "Starting") + 1)
        .filter(({ msg }) => msg.includes("going to restart"));
      return [id, exits.flatMap(({ ts }) => (ts ? timestampMs(ts) / 1000 : []))];
    });
    return Object.fromEntries(entries);
  }

  async etcdMembers(address: string): Promise<EtcdMember[]> {
    // Without `queryLocal`, Talos may ask another node's member.
    const answer = await this.#channel.call(address, machine.etcdMemberList, { queryLocal: true });
    return messageIn(answer).members.map(({ id, hostname, peerUrls, isLearner }) => {
      const [first = "", ...others] = peerUrls;
      const hostIn = (url: string) => hostOf(decode(address, "etcd members", () => new URL(url)));
      return {
        id: formatEtcdId(id),
        hostname,
        address: hostIn(first),
        ...(others.length > 0 && { otherAddresses: others.map(hostIn) }),
        learner: isLearner,
      };
    });
  }

  async etcdStatus(address: string, options: CallOptions): Promise<EtcdStatus> {
    const answer = await this.#channel.call(address, machine.etcdStatus, {}, options);
    const status = required(messageIn(answer).memberStatus, "etcd status");
    return {
      memberId: formatEtcdId(required(status.memberId, "etcd member ID")),
      leaderId: status.leader ? formatEtcdId(status.leader) : undefined,
      errors: status.errors.join(", ").trim(),
      storageVersion: status.storageVersion || undefined,
    };
  }

  /** Lists the pods' sandboxes and containers. */
  async containers(address: string): Promise<{ id: string; image: string; status: string }[]> {
    const answer = await this.#channel.call(address, machine.containers, inKubernetes);
    return messageIn(answer).containers.sort((a, b) => (a.id < b.id ? -1 : 1));
  }

  /** Makes the node query a time server. Rejects if the server does not answer. */
  async checkTime(address: string, server: string): Promise<void> {
    messageIn(await this.#channel.call(address, TimeService.method.timeCheck, { server }));
  }

  /** Lists a directory, without the directory itself. Names are relative to the directory. */
  async listFiles(address: string, root: string, recursionDepth = 1): Promise<FileEntry[]> {
    const request = { root, recurse: recursionDepth > 1, recursionDepth };
    const answer = await this.#channel.call(address, machine.list, request);
    return filesIn(answer).flatMap(({ relativeName: name, isDir, mode, size }) => {
      const type = isDir ? "directory" : mode & fileTypeBits ? "other" : "file";
      return name === "." ? [] : { name, type, bytes: Number(size) };
    });
  }

  /** Returns the bytes in a file, or below a directory. */
  async diskUsage(address: string, path: string, options: CallOptions): Promise<number> {
    const request = { paths: [path], all: true, recursionDepth: 1 };
    const answer = await this.#channel.call(address, machine.diskUsage, request, options);
    // The total comes last.
    return Number(filesIn(answer).at(-1)?.size);
  }

  async readFile(address: string, path: string): Promise<string> {
    return bytesIn(await this.#channel.call(address, machine.read, { path })).toString();
  }

  /** @param id - A service, or a container as `<namespace>/<pod>:<name>:<ID>`. */
  async log(address: string, id: string, tailLines: number): Promise<string> {
    const source = id.includes("/") ? inKubernetes : { namespace: "system" };
    const request = { ...source, id, tailLines };
    return bytesIn(await this.#channel.call(address, machine.logs, request)).toString();
  }

  async kernelLog(address: string): Promise<string> {
    return bytesIn(await this.#channel.call(address, machine.dmesg, {})).toString();
  }

  /** Has a control plane node issue an administrator's credentials for Kubernetes. */
  async kubeconfig(address: string): Promise<Credentials> {
    const archive = bytesIn(await this.#channel.call(address, machine.kubeconfig, {}));
    return decode(address, "kubeconfig", () => {
      // This is a tar archive of one file: a header, the text, and padding, which Talos omits.
      const tar = gunzipSync(archive, { maxOutputLength: maxAnswerBytes });
      return readKubeconfig(tar.toString("utf8", tarHeaderBytes).replaceAll("\0", ""));
    });
  }
}

const formatEtcdId = (id: bigint) => id.toString(16).padStart(16, "0");

/** Unwraps the answer to a unary call, which has one message for each node that was asked. */
const messageIn = <T>([response]: { messages: T[] }[]) =>
  flattenStrings(required(response?.messages[0], "answer"));

const bytesIn = (chunks: Data[]) => Buffer.concat(chunks.map(({ bytes }) => bytes));

/** Checks a listing, because Talos reports an unreadable file inside a successful answer. */
function filesIn<T extends { name: string; error: string }>(answers: T[]): T[] {
  const files = flattenStrings(answers);
  const { name, error } = files.find((file) => file.error) ?? required(files[0], "files");
  if (error) throw new ClientError("unavailable", `error reading file ${name}: ${error}`);
  return files;
}

/** Parses and validates a resource's spec. An error has the field's path, but never its value. */
function decodeSpec<Type extends ResourceType>(address: string, name: Type, yaml: string) {
  const { data, error } = specSchemas[name].safeParse(decode(address, name, () => parseSpec(yaml)));
  if (!error) return data as Spec<Type>;
  const field = error.issues[0]?.path.join(".");
  throw new ClientError("unavailable", `${address}: its ${name} resource has no valid ${field}`);
}

/** Runs a parser, and replaces its error, which may quote a secret. */
function decode<T>(address: string, what: string, parse: () => T): T {
  try {
    return parse();
  } catch {
    throw new ClientError("unavailable", `${address}: its ${what} cannot be decoded`);
  }
}
