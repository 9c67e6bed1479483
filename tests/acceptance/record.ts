/**
 * Prints a real machine's answers to the Talos client, for `tests/unit/clients/talos/recorded/`. It
 * changes nothing, and reads neither a config nor a kubeconfig. Logs are cut to their last lines.
 *
 *   node tests/acceptance/record.ts <maintenance|everything|health> <address> [<talosconfig>]
 */
import { readFileSync } from "node:fs";
import { create, type DescMessage, type Message, toJson } from "@bufbuild/protobuf";
import { parse, stringify } from "yaml";
import { inspectMachine } from "../../cli/init/inspect.ts";
import { Talos } from "../../lib/clients/talos/client.ts";
import { Channel, StatusError } from "../../lib/clients/talos/grpc.ts";
import { type ResourceType, resourceTypes } from "../../lib/clients/talos/resources.ts";
import { type Data, DataSchema } from "../../sdks/talos-api/common/common_pb.js";

const [selection = "", address = "", talosconfig] = process.argv.slice(2);
const config = talosconfig && parse(readFileSync(talosconfig, "utf8"));
const talos = new Talos(config ? config.contexts[config.context] : { ca: "", crt: "", key: "" });

const health = () => [
  talos.services(address),
  talos.machineStatus(address),
  talos.etcdMembers(address),
  talos.etcdStatus(address),
  talos.hasEtcdData(address),
  talos.hasKubeletCertificate(address),
];

const selections: Record<string, () => Promise<unknown>[]> = {
  health,
  maintenance: () => [
    talos.maintenanceStage(address),
    talos.existingInstallation(address),
    talos.diskContents(address, "maintenance"),
    inspectMachine(talos, address),
  ],
  everything: () => [
    ...health(),
    ...Object.keys(resourceTypes).map((type) => talos.api.get(address, type as ResourceType)),
    talos.architecture(address, "configured"),
    talos.runningSchematic(address),
    talos.hostname(address),
    talos.bootId(address),
    talos.platform(address),
    talos.kernelBoot(address),
    talos.serviceStarts(address),
    talos.timeServerError(address),
    talos.pendingInstallation(address),
    talos.systemDisk(address),
    talos.sandboxImage(address),
    talos.controllerFailures(address),
    talos.listFiles(address, "/var/lib/longhorn"),
    talos.diskUsage(address, "/var/lib/kubelet/pki"),
  ],
};

function describeAnswer(schema: DescMessage, messages: Message[]) {
  if (schema !== DataSchema) return { responses: messages.map((each) => toJson(schema, each)) };
  const text = Buffer.concat((messages as Data[]).map(({ bytes }) => bytes)).toString();
  return { text: text.split("\n").slice(-6).join("\n") };
}

const calls = new Map<string, object>();
const send = Channel.prototype.call;
Channel.prototype.call = async function (node, method, input, options) {
  const request = toJson(method.input, create(method.input, input));
  const call = { method: `${method.parent.name}.${method.name}`, request };
  const record = (answer: object) => calls.set(JSON.stringify(call), { ...call, ...answer });
  try {
    const messages = await send.bind(this)(node, method, input, options);
    record(describeAnswer(method.output, messages));
    return messages;
  } catch (error) {
    if (error instanceof StatusError) record({ code: error.code, error: error.reason });
    else console.error(`${call.method} was not recorded: ${(error as Error).message}`);
    throw error;
  }
};

const read = selections[selection];
if (!read) throw new Error(`The first argument must be one of ${Object.keys(selections)}.`);
await Promise.allSettled(read());
const sorted = [...calls.keys()].sort().map((key) => calls.get(key));
// A resource's binary spec repeats its YAML.
const withoutBinary = (key: unknown, value: unknown) => (key === "protoSpec" ? undefined : value);
process.stdout.write(stringify(sorted, withoutBinary, { lineWidth: 0 }));
