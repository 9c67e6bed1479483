/**
 * What the lab's plugins for Pulumi share. They stand in for the official ones on computers that cannot download those, and do what this
 * project asks of them, and no more. The engine reports all else as unimplemented.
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

// biome-ignore lint/suspicious/noExplicitAny: the values of any resource
export type Values = Record<string, any>;

/** A create, or an update of what the state has. */
export interface Change {
  readonly urn: string;
  readonly type: string;
  readonly name: string;
  readonly inputs: Values;
  readonly before?: Values;
  readonly preview: boolean;
}

interface Plugin {
  /** That of the official plugin. */
  readonly version: string;
  readonly configure?: (settings: Readonly<Record<string, string>>) => Promise<void>;
  /** The inputs as they are to be kept. */
  readonly check?: (type: string, inputs: Values) => Values;
  /** An output that has to be made anew although no input has changed. */
  readonly outdated?: (
    type: string,
    outputs: Values,
    inputs: Values,
    ignoreChanges: readonly string[],
  ) => string | undefined;
  /** The outputs that a refresh takes from what `read` found. The others keep their values. */
  readonly refreshed?: (type: string, found: Values) => Values;
  readonly apply: (change: Change) => Promise<{ id?: string; outputs?: Values }>;
  /** What a program would write to get what exists; undefined where nothing does. */
  readonly read?: (type: string, id: string) => Promise<Values | undefined>;
  readonly remove?: (urn: string) => void;
}

/** Something exists and is not ready: it stays in the state, and the next run updates it. */
export class NotReady extends Error {
  readonly id: string;
  readonly outputs: Values;

  constructor(id: string, outputs: Values, message: string) {
    super(message);
    this.id = id;
    this.outputs = outputs;
  }
}

const asStruct = (values: Values) =>
  struct.Struct.fromJavaScript(JSON.parse(JSON.stringify(values)));
const valuesOf = (message?: { toJavaScript(): object }): Values => message?.toJavaScript() ?? {};

/** Whether a preview does not know all of the values yet. */
export const hasUnknown = (values: Values) =>
  JSON.stringify(values).includes("04da6b54-80e4-46f7-96ec-b56ff0331ba9");

/** An output that no secret input explains. */
export const secret = (value: string) => ({
  "4dabf18193072939515e22adb298388d": "1b47061264138c4ac30d75fd1eb44270",
  value,
});

export const randomId = (prefix: string) => `${prefix}${randomBytes(4).toString("hex")}`;

/** Ends with the run. */
const cancelled = new AbortController();
export const { signal } = cancelled;

/** Answers the engine until that has ended. */
export function serve(plugin: Plugin): void {
  const typeOf = (urn: string) => urn.split("::")[2]?.split("$").at(-1) ?? "";
  const apply = (urn: string, preview: boolean, inputs: Values, before?: Values) =>
    plugin.apply({
      urn,
      type: typeOf(urn),
      name: urn.split("::").at(-1) ?? "",
      inputs,
      before,
      preview,
    });
  listen(ResourceProviderService, {
    getPluginInfo: () => new info.PluginInfo().setVersion(plugin.version),
    async configure(request: InstanceType<typeof provider.ConfigureRequest>) {
      await plugin.configure?.(Object.fromEntries(request.getVariablesMap().toObject()));
      return new provider.ConfigureResponse().setSupportspreview(true);
    },
    check(request: InstanceType<typeof provider.CheckRequest>) {
      const inputs = valuesOf(request.getNews());
      return new provider.CheckResponse().setInputs(
        asStruct(plugin.check?.(typeOf(request.getUrn()), inputs) ?? inputs),
      );
    },
    diff(request: InstanceType<typeof provider.DiffRequest>) {
      const outdated = plugin.outdated?.(
        typeOf(request.getUrn()),
        valuesOf(request.getOlds()),
        valuesOf(request.getNews()),
        request.getIgnorechangesList(),
      );
      const { DIFF_NONE, DIFF_SOME, DIFF_UNKNOWN } = provider.DiffResponse.DiffChanges;
      if (outdated)
        return new provider.DiffResponse().setChanges(DIFF_SOME).setDiffsList([outdated]);
      const isSame = isDeepStrictEqual(
        valuesOf(request.getOldInputs()),
        valuesOf(request.getNews()),
      );
      return new provider.DiffResponse().setChanges(isSame ? DIFF_NONE : DIFF_UNKNOWN);
    },
    async create(request: InstanceType<typeof provider.CreateRequest>) {
      const inputs = valuesOf(request.getProperties());
      const { id = "", outputs = inputs } = await apply(
        request.getUrn(),
        request.getPreview(),
        inputs,
      );
      return new provider.CreateResponse().setId(id).setProperties(asStruct(outputs));
    },
    async update(request: InstanceType<typeof provider.UpdateRequest>) {
      const inputs = valuesOf(request.getNews());
      const { outputs = inputs } = await apply(
        request.getUrn(),
        request.getPreview(),
        inputs,
        valuesOf(request.getOlds()),
      );
      return new provider.UpdateResponse().setProperties(asStruct(outputs));
    },
    async read(request: InstanceType<typeof provider.ReadRequest>) {
      const [id, known] = [request.getId(), valuesOf(request.getInputs())];
      const found = plugin.read ? await plugin.read(typeOf(request.getUrn()), id) : known;
      if (!found) return new provider.ReadResponse();
      const isRefresh = Object.keys(known).length > 0;
      const refreshed = {
        ...valuesOf(request.getProperties()),
        ...plugin.refreshed?.(typeOf(request.getUrn()), found),
      };
      return new provider.ReadResponse()
        .setId(id)
        .setInputs(asStruct(isRefresh ? known : found))
        .setProperties(asStruct(isRefresh ? refreshed : found));
    },
    delete(request: InstanceType<typeof provider.DeleteRequest>) {
      plugin.remove?.(request.getUrn());
      return new empty.Empty();
    },
    cancel() {
      cancelled.abort();
      return new empty.Empty();
    },
  });
}

/** Serves some calls of a service. The engine reads the port from the first line of standard output. */
export function listen(
  service: grpc.ServiceDefinition,
  // biome-ignore lint/suspicious/noExplicitAny: each call has types of its own
  calls: Record<string, (request: any) => unknown>,
): void {
  const server = new grpc.Server({
    "grpc.max_receive_message_length": -1,
    "grpc.max_send_message_length": -1,
  });
  const handlers = Object.entries(calls).map(
    ([name, answer]): [string, grpc.handleUnaryCall<unknown, unknown>] => [
      name,
      ({ request }, callback) =>
        (async () => answer(request))().then(
          (reply) => callback(null, reply),
          (error: Error) =>
            callback({
              code: grpc.status.UNKNOWN,
              details: error.message,
              metadata: detailsOf(error),
            }),
        ),
    ],
  );
  server.addService(service, Object.fromEntries(handlers));
  server.bindAsync("127.0.0.1:0", grpc.ServerCredentials.createInsecure(), (error, port) => {
    if (error) throw error;
    process.stdout.write(`${port}\n`);
  });
  const parent = process.ppid;
  setInterval(() => process.ppid === parent || process.exit(1), 200);
}

function detailsOf(error: Error): grpc.Metadata {
  const metadata = new grpc.Metadata();
  if (!(error instanceof NotReady)) return metadata;
  const failed = new provider.ErrorResourceInitFailed()
    .setId(error.id)
    .setProperties(asStruct(error.outputs))
    .setReasonsList([error.message]);
  const detail = new any.Any();
  detail.pack(failed.serializeBinary(), "pulumirpc.ErrorResourceInitFailed");
  const whole = new status.Status()
    .setCode(grpc.status.UNKNOWN)
    .setMessage(error.message)
    .setDetailsList([detail]);
  metadata.set("grpc-status-details-bin", Buffer.from(whole.serializeBinary()));
  return metadata;
}

let log: EngineClient | undefined;

/** Shows a line beside a resource while that is changed. */
export function show(urn: string, line: string): void {
  log ??= new EngineClient(process.argv[2] ?? "", grpc.credentials.createInsecure());
  const request = new engine.LogRequest()
    .setSeverity(engine.LogSeverity.INFO)
    .setMessage(line)
    .setUrn(urn)
    .setEphemeral(true);
  log.log(request, () => {}); // the engine may be gone
}
