/**
 * Pulumi's resource provider protocol, for the stand-ins that replace the official plugins on a
 * computer without internet. They implement only what phoebe uses.
 *
 * @see https://github.com/pulumi/pulumi/blob/master/proto/pulumi/provider.proto
 */
import { randomBytes } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import grpc from "@grpc/grpc-js";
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

/** The properties that differ, by their paths in Pulumi's syntax. */
export type Differences = [path: string, kind: "ADD" | "UPDATE" | "DELETE"][];

/** What the state holds for a resource. */
export interface State {
  readonly inputs: Values;
  readonly outputs: Values;
}

interface Plugin {
  /** The version of the official plugin that this one stands in for. */
  readonly version: string;
  readonly configure?: (settings: Readonly<Record<string, string>>) => Promise<void>;
  /**
   * Lists the changed settings that replace the provider, and with it all of its resources. By
   * default there are none.
   */
  readonly findProviderReplacements?: (before: Values, after: Values) => string[];
  /** Returns the inputs to store in the state. */
  readonly check?: (type: string, inputs: Values) => Values;
  /** Finds a difference that requires an update. */
  readonly findUpdateCause?: FindDifference;
  /** Finds a difference that requires a replacement. */
  readonly findReplacementCause?: FindDifference;
  /** Compares old and new inputs in detail. By default, the engine compares them. */
  readonly listDifferences?: (
    type: string,
    before: Values,
    after: Values,
  ) => Differences | undefined;
  /**
   * Marks the secrets in a result, given the request's inputs with their secrets marked. Without
   * it, the engine marks the outputs that are named like a secret input or an old secret output.
   */
  readonly markSecrets?: (result: Values, inputs: Values) => Values;
  /** Creates or updates a resource. The outputs default to the inputs. */
  readonly apply: (change: Change) => Promise<{ id?: string; outputs?: Values }>;
  /**
   * Returns a resource's current state, or undefined if it does not exist.
   *
   * @param old - Undefined for an import.
   */
  readonly read?: (type: string, id: string, old?: State) => Promise<State | undefined>;
  readonly remove?: (urn: string) => void;
}

/** A resource exists but is not ready. It stays in the state, and the next run updates it. */
export class NotReadyError extends Error {
  readonly id: string;
  readonly outputs: Values;

  constructor(id: string, outputs: Values, message: string) {
    super(message);
    this.id = id;
    this.outputs = outputs;
  }
}

/** Returns the error by which the engine learns of a resource that is not ready. */
function toInitFailure({ id, message }: NotReadyError, outputs: struct.Struct): Error {
  const failure = new provider.ErrorResourceInitFailed()
    .setId(id)
    .setProperties(outputs)
    .setReasonsList([message]);
  const detail = new any.Any();
  detail.pack(failure.serializeBinary(), "pulumirpc.ErrorResourceInitFailed");
  const details = new status.Status()
    .setCode(grpc.status.UNKNOWN)
    .setMessage(message)
    .setDetailsList([detail]);
  const error = new ErrorWithMetadata(message);
  error.metadata.set("grpc-status-details-bin", Buffer.from(details.serializeBinary()));
  return error;
}

const toStruct = (values: Values) =>
  struct.Struct.fromJavaScript(JSON.parse(JSON.stringify(values)));
/** Returns the values without their secret marks. */
const fromStruct = (message?: struct.Struct): Values =>
  JSON.parse(JSON.stringify(message?.toJavaScript() ?? {}), (_, value) =>
    isSecret(value) ? value.value : value,
  );
/** Encodes a result with its secrets marked. */
const toResult = (plugin: Plugin, result: Values, inputs?: struct.Struct) =>
  toStruct(plugin.markSecrets?.(result, inputs?.toJavaScript() ?? {}) ?? result);
/** Extracts the type from `urn:pulumi:<stack>::<project>::<parent type>$<type>::<name>`. */
const typeOf = (urn: string) => urn.split("::")[2]?.split("$").at(-1) ?? "";

/** Whether values contain Pulumi's placeholder for what a preview does not know yet. */
export const hasUnknown = (values: Values) =>
  JSON.stringify(values).includes("04da6b54-80e4-46f7-96ec-b56ff0331ba9");

/** The key and value by which Pulumi's protocol marks a secret. */
const signatureKey = "4dabf18193072939515e22adb298388d";
const secretSignature = "1b47061264138c4ac30d75fd1eb44270";

/** Marks a value as secret. */
export const secret = (value: unknown) => ({ [signatureKey]: secretSignature, value });

/** Whether a value is marked as secret. */
export const isSecret = (value: unknown) => (value as Values)?.[signatureKey] === secretSignature;

/** Whether a value, or any part of it, is marked as secret. */
export const containsSecret = (value: unknown) =>
  JSON.stringify(value ?? null).includes(secretSignature);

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
      return new provider.ConfigureResponse()
        .setSupportspreview(true)
        .setAcceptsecrets(plugin.markSecrets !== undefined);
    },
    diffConfig(request: provider.DiffRequest) {
      const { DIFF_SOME, DIFF_UNKNOWN } = provider.DiffResponse.DiffChanges;
      const settings = [fromStruct(request.getOlds()), fromStruct(request.getNews())] as const;
      const replaces = plugin.findProviderReplacements?.(...settings) ?? [];
      return new provider.DiffResponse()
        .setChanges(replaces.length > 0 ? DIFF_SOME : DIFF_UNKNOWN)
        .setReplacesList(replaces);
    },
    check(request: provider.CheckRequest) {
      const inputs = fromStruct(request.getNews());
      const checked = plugin.check?.(typeOf(request.getUrn()), inputs) ?? inputs;
      return new provider.CheckResponse().setInputs(toResult(plugin, checked, request.getNews()));
    },
    diff: (request: provider.DiffRequest) => diff(plugin, request),
    async create(request: provider.CreateRequest) {
      const { id, outputs } = await apply(plugin, targetOf(request), request.getProperties());
      return new provider.CreateResponse().setId(id).setProperties(outputs);
    },
    async update(request: provider.UpdateRequest) {
      const target = { ...targetOf(request), oldOutputs: fromStruct(request.getOlds()) };
      const { outputs } = await apply(plugin, target, request.getNews());
      return new provider.UpdateResponse().setProperties(outputs);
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

async function apply(plugin: Plugin, target: Omit<Change, "inputs">, requested?: struct.Struct) {
  const inputs = fromStruct(requested);
  try {
    const { id = "", outputs = inputs } = await plugin.apply({ ...target, inputs });
    return { id, outputs: toResult(plugin, outputs, requested) };
  } catch (error) {
    if (!(error instanceof NotReadyError)) throw error;
    throw toInitFailure(error, toResult(plugin, error.outputs, requested));
  }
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

  const oldInputs = fromStruct(request.getOldInputs());
  if (isDeepStrictEqual(oldInputs, inputs)) return response.setChanges(DIFF_NONE);
  const differences = plugin.listDifferences?.(typeOf(request.getUrn()), oldInputs, inputs);
  // With DIFF_UNKNOWN, the engine works out which inputs differ.
  if (!differences) return response.setChanges(DIFF_UNKNOWN);

  for (const [path, kind] of differences) {
    // Pulumi shows the old value from the outputs, unless the diff selects the inputs.
    const difference = new provider.PropertyDiff()
      .setKind(provider.PropertyDiff.Kind[kind])
      .setInputdiff(kind === "DELETE");
    response.getDetaileddiffMap().set(path, difference);
  }
  return response.setChanges(DIFF_SOME).setHasdetaileddiff(true);
}

async function read(plugin: Plugin, request: provider.ReadRequest) {
  const id = request.getId();
  const old = {
    inputs: fromStruct(request.getInputs()),
    outputs: fromStruct(request.getProperties()),
  };
  const isImport = Object.keys(old.inputs).length === 0;
  const state = plugin.read
    ? await plugin.read(typeOf(request.getUrn()), id, isImport ? undefined : old)
    : old;
  if (!state) return new provider.ReadResponse();

  return new provider.ReadResponse()
    .setId(id)
    .setInputs(toResult(plugin, state.inputs, request.getInputs()))
    .setProperties(toResult(plugin, state.outputs, request.getInputs()));
}
