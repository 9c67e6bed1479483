/** Records what a program registers with Pulumi's mocks, which do not expose resource options. */

import { setImmediate } from "node:timers/promises";
import type {
  RegisterResourceHookRequest,
  RegisterResourceRequest,
  RegisterResourceResponse,
} from "@pulumi/pulumi/proto/resource_pb.js";
import * as settings from "@pulumi/pulumi/runtime/settings.js";
import { expect } from "vitest";

interface Registration {
  readonly urn: string;
  readonly type: string;
  readonly parent: string;
  readonly custom: boolean;
  readonly dependencies: readonly string[];
  readonly ignoreChanges: readonly string[];
  /** Pulumi replaces the resource when this value changes. */
  readonly replacementTrigger: unknown;
  readonly protect: boolean;
  readonly retainOnDelete: boolean;
  readonly secretOutputs: readonly string[];
  /** The inputs as JSON, with secrets masked. */
  readonly inputs: string;
  /** The inputs as JSON, including secrets. */
  readonly unmaskedInputs: string;
}

/** The key by which Pulumi's wire format marks special values, such as secrets. */
const signature = "4dabf18193072939515e22adb298388d";

/** By name. A component's or provider's name ends in ` (component)` or ` (provider)`. */
export const registrations = new Map<string, Registration>();
/** The registered hooks, and whether each one also runs in a preview. */
export const hooks = new Map<string, { readonly onDryRun: boolean }>();

/** Starts recording. Call it after `setMocks`. */
export function recordRegistrations(): void {
  type Callback = (error: unknown, response: RegisterResourceResponse) => void;
  const monitor = settings.getMonitor() as unknown as {
    registerResource(request: RegisterResourceRequest, callback: Callback): void;
  };
  // Pulumi's mocks do not support hooks.
  Object.assign(monitor, {
    registerResourceHook(request: RegisterResourceHookRequest, done: (error: null) => void) {
      hooks.set(request.getName(), { onDryRun: request.getOnDryRun() });
      done(null);
    },
    registerErrorHook: (_: unknown, done: (error: null) => void) => done(null),
  });
  const register = monitor.registerResource.bind(monitor);
  monitor.registerResource = (request, callback) =>
    register(request, (error, response) => {
      const {
        type,
        name,
        parent,
        custom,
        provider,
        dependenciesList,
        ignorechangesList: ignoreChanges,
        additionalsecretoutputsList: secretOutputs,
        protect = false,
        retainondelete = false,
      } = request.toObject();
      const urn = response.getUrn();
      // A resource also waits for its parent, and for its provider, which is named `<urn>::<id>`.
      const dependencies = [...dependenciesList, parent, provider.replace(/::[^:]*$/, "")];
      const object = request.getObject()?.toJavaScript() ?? {};
      const inputs = JSON.stringify(object, (_, value) => (value?.[signature] ? "secret" : value));
      const registration = {
        urn,
        type,
        parent,
        custom,
        dependencies,
        ignoreChanges,
        replacementTrigger: request.getReplacementTrigger()?.toJavaScript(),
        protect,
        retainOnDelete: retainondelete,
        secretOutputs,
        inputs,
      };
      const kind = type.startsWith("pulumi:providers:")
        ? " (provider)"
        : custom
          ? ""
          : " (component)";
      registrations.set(name + kind, {
        ...registration,
        unmaskedInputs: JSON.stringify(object),
      });
      callback(error, response);
    });
}

/** Switches between a preview and an update. Unlike `setMocks`, it keeps recording. */
export function setPreview(isPreview: boolean): void {
  (settings as unknown as { _setIsDryRun(value: boolean): void })._setIsDryRun(isPreview);
}

export const registrationOf = (name: string) =>
  registrations.get(name) ??
  expect.unreachable(`${name} is not among ${[...registrations.keys()].join(", ")}`);

/** Whether one resource waits for another, directly or through others. */
export function waitsFor(later: string, earlier: string): boolean {
  const byUrn = new Map([...registrations.values()].map((resource) => [resource.urn, resource]));
  const seen = new Set<string>();
  const visit = (urn: string): boolean => {
    if (urn === registrationOf(earlier).urn) return true;
    if (seen.has(urn)) return false;
    seen.add(urn);
    return byUrn.get(urn)?.dependencies.some(visit) ?? false;
  };
  return visit(registrationOf(later).urn);
}

/** Waits until the mocks have received every resource that has been constructed. */
export async function awaitRegistrations(): Promise<void> {
  let seen = -1;
  while (seen !== registrations.size) {
    seen = registrations.size;
    await (settings as unknown as { waitForRPCs(): Promise<void> }).waitForRPCs();
    await setImmediate();
  }
}
