/**
 * Pulumi's resource provider protocol, for the stand-ins that replace the official plugins on a
 * computer without internet. They implement only what phoebe uses.
 *
 * @see https://github.com/pulumi/pulumi/blob/master/proto/pulumi/provider.proto
 */
import { randomBytes } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import grpc from "@grpc/grpc-js";
import { EngineClient } from "@pulumi/pulumi/proto/engine_grpc_pb.js";
import engine from "@pulumi/pulumi/proto/engine_pb.js";
import info from "@pulumi/pulumi/proto/plugin_pb.js";
import { ResourceProviderService } from "@pulumi/pulumi/proto/provider_grpc_pb.js";
import provider from "@pulumi/pulumi/proto/provider_pb.js";
import status from "@pulumi/pulumi/proto/status_pb.js";
import any from "google-protobuf/google/protobuf/any_pb.js";
import empty from "google-protobuf/google/protobuf/empty_pb.js";
import struct from "google-protobuf/google/protobuf/struct_pb.js";
import { ErrorWithMetadata, listen } from "./grpc.ts";

/** A resource's inputs or outputs. */
// biome-ignore lint/suspicious/noExplicitAny: they have a different shape for each resource type
export type Values = Record<string, any>;

/** A request to create or update a resource. */
export interface Change {
  readonly urn: string;
  /** The type token, such as `kubernetes:core/v1:Secret`. */
  readonly type: string;
  readonly name: string;
  readonly inputs: Values;
  /** The outputs in the state. Undefined for a create. */
  readonly oldOutputs?: Values;
  readonly preview: boolean;
}

/** Returns the path of a property that differs even if no input has changed. */
type FindDifference = (
  type: string,
  outputs: Values,
  inputs: Values,
  ignoreChanges: readonly string[],
) => string | undefined;

interface Plugin {
  /** The version of the official plugin that this one stands in for. */
  readonly version: string;
  readonly configure?: (settings: Readonly<Record<string, string>>) => Promise<void>;
  /** Returns the inputs to store in the state. */
  readonly check?: (type: string, inputs: Values) => Values;
  /** Finds a difference that requires an update. */
  readonly findUpdateCause?: FindDifference;
  /** Finds a difference that requires a replacement. */
  readonly findReplacementCause?: FindDifference;
  /** Selects the outputs that a refresh takes from the result of `read`. */
  readonly selectRefreshedOutputs?: (type: string, live: Values) => Values;
  /** Creates or updates a resource. The outputs default to the inputs. */
  readonly apply: (change: Change) => Promise<{ id?: string; outputs?: Values }>;
  /** Returns the inputs that describe a live resource, or undefined if it does not exist. */
  readonly read?: (
    type: string,
    id: string,
    purpose: "import" | "refresh",
  ) => Promise<Values | undefined>;
  readonly remove?: (urn: string) => void;
}

/** A resource exists but is not ready. It stays in the state, and the next run updates it. */
export class NotReadyError extends ErrorWithMetadata {
  constructor(id: string, outputs: Values, message: string) {
    super(message);
    const failure = new provider.ErrorResourceInitFailed()
      .setId(id)
      .setProperties(toStruct(outputs))
      .setReasonsList([message]);
    const detail = new any.Any();
    detail.pack(failure.serializeBinary(), "pulumirpc.ErrorResourceInitFailed");
    const details = new status.Status()
      .setCode(grpc.status.UNKNOWN)
      .setMessage(message)
      .setDetailsList([detail]);
    this.metadata.set("grpc-status-details-bin", Buffer.from(details.serializeBinary()));
  }
}

const toStruct = (values: Values) =>
  struct.Struct.fromJavaScript(JSON.parse(JSON.stringify(values)));
const fromStruct = (message?: { toJavaScript(): object }): Values => message?.toJavaScript() ?? {};
/** Extracts the type from `urn:pulumi:<stack>::<project>::<parent type>$<type>::<name>`. */
const typeOf = (urn: string) => urn.split("::")[2]?.split("$").at(-1) ?? "";

/** Whether values contain Pulumi's placeholder for what a preview does not know yet. */
export const hasUnknown = (values: Values) =>
  JSON.stringify(values).includes("04da6b54-80e4-46f7-96ec-b56ff0331ba9");

/** Marks an output as secret, with the signature that Pulumi's protocol defines. */
export const secret = (value: string) => ({
  "4dabf18193072939515e22adb298388d": "1b47061264138c4ac30d75fd1eb44270",
  value,
});

/** Appends eight random hexadecimal digits, as Pulumi's automatic names do. */
export const randomId = (prefix: string) => `${prefix}${randomBytes(4).toString("hex")}`;

const cancellation = new AbortController();
/** Aborted when the engine cancels the run. */
export const signal: AbortSignal = cancellation.signal;

/** Serves a plugin until the engine exits. */
export function serve(plugin: Plugin): void {
  listen(ResourceProviderService, {
    getPluginInfo: () => new info.PluginInfo().setVersion(plugin.version),
    async configure(request: provider.ConfigureRequest) {
      await plugin.configure?.(Object.fromEntries(request.getVariablesMap().toObject()));
      return new provider.ConfigureResponse().setSupportspreview(true);
    },
    check(request: provider.CheckRequest) {
      const inputs = fromStruct(request.getNews());
      const checked = plugin.check?.(typeOf(request.getUrn()), inputs) ?? inputs;
      return new provider.CheckResponse().setInputs(toStruct(checked));
    },
    diff: (request: provider.DiffRequest) => diff(plugin, request),
    async create(request: provider.CreateRequest) {
      const inputs = fromStruct(request.getProperties());
      const { id = "", outputs = inputs } = await plugin.apply({ ...targetOf(request), inputs });
      return new provider.CreateResponse().setId(id).setProperties(toStruct(outputs));
    },
    async update(request: provider.UpdateRequest) {
      const inputs = fromStruct(request.getNews());
      const oldOutputs = fromStruct(request.getOlds());
      const { outputs = inputs } = await plugin.apply({ ...targetOf(request), inputs, oldOutputs });
      return new provider.UpdateResponse().setProperties(toStruct(outputs));
    },
    read: (request: provider.ReadRequest) => read(plugin, request),
    delete(request: provider.DeleteRequest) {
      plugin.remove?.(request.getUrn());
      return new empty.Empty();
    },
    cancel() {
      cancellation.abort();
      return new empty.Empty();
    },
  });
}

function targetOf(request: provider.CreateRequest | provider.UpdateRequest) {
  const urn = request.getUrn();
  return { urn, type: typeOf(urn), name: request.getName(), preview: request.getPreview() };
}

function diff(plugin: Plugin, request: provider.DiffRequest): provider.DiffResponse {
  const { DIFF_NONE, DIFF_SOME, DIFF_UNKNOWN } = provider.DiffResponse.DiffChanges;
  const inputs = fromStruct(request.getNews());
  const outputs = fromStruct(request.getOlds());
  const args = [typeOf(request.getUrn()), outputs, inputs, request.getIgnorechangesList()] as const;
  const response = new provider.DiffResponse();

  const replacementCause = plugin.findReplacementCause?.(...args);
  if (replacementCause) return response.setChanges(DIFF_SOME).setReplacesList([replacementCause]);
  const updateCause = plugin.findUpdateCause?.(...args);
  if (updateCause) return response.setChanges(DIFF_SOME).setDiffsList([updateCause]);

  // With DIFF_UNKNOWN, the engine works out which inputs differ.
  const isSame = isDeepStrictEqual(fromStruct(request.getOldInputs()), inputs);
  return response.setChanges(isSame ? DIFF_NONE : DIFF_UNKNOWN);
}

async function read(plugin: Plugin, request: provider.ReadRequest) {
  const type = typeOf(request.getUrn());
  const inputs = fromStruct(request.getInputs());
  const purpose = Object.keys(inputs).length > 0 ? "refresh" : "import";
  const live = plugin.read ? await plugin.read(type, request.getId(), purpose) : inputs;
  if (!live) return new provider.ReadResponse();

  const response = new provider.ReadResponse().setId(request.getId());
  if (purpose === "import") return response.setInputs(toStruct(live)).setProperties(toStruct(live));
  const outputs = {
    ...fromStruct(request.getProperties()),
    ...plugin.selectRefreshedOutputs?.(type, live),
  };
  return response.setInputs(toStruct(inputs)).setProperties(toStruct(outputs));
}

let engineClient: EngineClient | undefined;

/** Shows a status line beside a resource in Pulumi's progress display. */
export function showStatus(urn: string, line: string): void {
  const engineAddress = process.argv[2] ?? "";
  engineClient ??= new EngineClient(engineAddress, grpc.credentials.createInsecure(), {
    "grpc.enable_http_proxy": 0,
  });
  const request = new engine.LogRequest()
    .setSeverity(engine.LogSeverity.INFO)
    .setMessage(line)
    .setUrn(urn)
    .setEphemeral(true);
  // Errors are ignored, because the engine may have exited.
  engineClient.log(request, () => {});
}
