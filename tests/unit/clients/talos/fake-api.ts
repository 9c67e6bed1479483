/**
 * Answers the client's gRPC calls in memory. It replaces only the connection, so the test file must
 * mock `lib/clients/talos/connection.ts`.
 *
 * The YAML files in `recorded/` have the calls that real machines answered. They were written by
 * `tests/acceptance/record.ts`, in a cluster of c1, c2 and the worker w1.
 */

import { readFileSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import {
  create,
  type DescMethod,
  fromBinary,
  fromJson,
  type JsonValue,
  toBinary,
  toJson,
} from "@bufbuild/protobuf";
import { expect, onTestFinished, vi } from "vitest";
import { parse } from "yaml";
import { openGrpc } from "../../../../lib/clients/talos/connection.ts";
import { Code } from "../../../../lib/clients/talos/grpc.ts";
import { type ResourceType, resourceTypes } from "../../../../lib/clients/talos/resources.ts";
import { MachineService } from "../../../../sdks/talos-api/machine/machine_pb.js";
import { MachineConfigSpecSchema } from "../../../../sdks/talos-api/resource/config/config_pb.js";
import { TimeService } from "../../../../sdks/talos-api/time/time_pb.js";
import { State } from "../../../../sdks/talos-api/v1alpha1/state_pb.js";
import type { Answer } from "./replay.ts";

/** A call and its answer, in protobuf's JSON format. */
export interface Call {
  /** For example `MachineService.Version`. Without it, any method matches. */
  readonly method?: string;
  /** Without it, any request matches. */
  readonly request?: object;
  readonly responses?: readonly object[];
  /** The content of a file or a log, instead of `responses`. */
  readonly text?: string;
  /** The status of a failed call. */
  readonly code?: number;
  readonly error?: string;
}

/** Reads the calls in `recorded/<version>/<situation>.yaml`. */
export const recordedCalls = (version: string, situation: string): Call[] =>
  parse(readFileSync(new URL(`recorded/${version}/${situation}.yaml`, import.meta.url), "utf8"));

/** Answers a listing of resources with these specs, by their IDs. */
export function resources(name: ResourceType, specs: Record<string, unknown> = {}): Call {
  const [namespace, type] = resourceTypes[name];
  const responses = Object.entries(specs).map(([id, spec]) => ({
    resource: { metadata: { id }, spec: { yamlSpec: JSON.stringify(spec) } },
  }));
  return { method: "State.List", request: { namespace, type }, responses };
}

/** Answers the listing of the machine configs with these texts, by their IDs. */
export function machineConfigs(texts: Record<string, string>): Call {
  const responses = Object.entries(texts).map(([id, text]) => {
    const spec = create(MachineConfigSpecSchema, { yamlMarshalled: Buffer.from(text) });
    const protoSpec = Buffer.from(toBinary(MachineConfigSpecSchema, spec)).toString("base64");
    return { resource: { metadata: { id }, spec: { protoSpec } } };
  });
  const request = { namespace: "config", type: "MachineConfigs.config.talos.dev" };
  return { method: "State.List", request, responses };
}

/** Answers a unary method of `MachineService`. */
export const unary = (name: string, message: object): Call => ({
  method: `MachineService.${name}`,
  responses: [{ messages: [message] }],
});

/** Serves the resources that `talosctl get -o json` printed. */
export function printedResources({ stdout }: Answer): Call {
  const documents = stdout.split(/^(?=\{$)/m).map((text) => JSON.parse(text));
  const { namespace, type } = documents[0].metadata;
  const responses = documents.map(({ metadata: { id }, spec }) => ({
    resource: { metadata: { id: String(id) }, spec: { yamlSpec: JSON.stringify(spec) } },
  }));
  return { method: "State.List", request: { namespace, type }, responses };
}

/** Serves the log or file that talosctl printed, without the node's address before each line. */
export const printedText = (name: string, { stdout }: Answer, request?: object): Call => ({
  method: `MachineService.${name}`,
  request,
  text: stdout.replace(/^[\d.]+: /gm, ""),
});

const methods = [MachineService, TimeService, State].flatMap((service) => service.methods);

/** Answers each request with the last call that matches. A request without one fails the test. */
export function serve(...calls: (Call | readonly Call[])[]): void {
  const unexpected: object[] = [];
  vi.mocked(openGrpc).mockResolvedValue(async (path, message) => {
    const method = methods.find(
      ({ parent, name }) => path === `/${parent.typeName}/${name}`,
    ) as DescMethod;
    const name = `${method.parent.name}.${method.name}`;
    const sent = toJson(method.input, fromBinary(method.input, message));
    const call = calls
      .flat()
      .findLast(
        (each) => (each.method ?? name) === name && isDeepStrictEqual(each.request ?? sent, sent),
      );
    if (!call) unexpected.push({ name, sent });
    return encodeAnswer(method, call ?? { code: Code.Unknown });
  });
  // Checked afterwards, because some readers treat a failed call as an unknown state.
  onTestFinished(() => expect(unexpected).toEqual([]));
}

function encodeAnswer({ output }: DescMethod, { responses = [], text, code, error }: Call) {
  const all = text === undefined ? responses : [{ bytes: Buffer.from(text).toString("base64") }];
  const messages = all.map((json) => toBinary(output, fromJson(output, json as JsonValue)));
  return { code: code ?? Code.Ok, reason: error ?? "", messages };
}
