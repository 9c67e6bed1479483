/** The lab's replacement for Pulumi's Node.js language host, which runs the Pulumi program. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { createRequire } from "node:module";
import { join } from "node:path";
import { LanguageRuntimeService } from "@pulumi/pulumi/proto/language_grpc_pb.js";
import language from "@pulumi/pulumi/proto/language_pb.js";
import info from "@pulumi/pulumi/proto/plugin_pb.js";
import empty from "google-protobuf/google/protobuf/empty_pb.js";
import { listen } from "./grpc.ts";

/** @pulumi/pulumi exits with this code once it has reported the error itself. */
const errorReportedCode = 32;

let engineAddress = process.argv.at(-1) ?? "";
let program: ChildProcess | undefined;
// The program must not outlive the engine.
process.on("exit", () => program?.kill("SIGKILL"));

listen(LanguageRuntimeService, {
  handshake(request: language.LanguageHandshakeRequest) {
    engineAddress = request.getEngineAddress();
    return new language.LanguageHandshakeResponse();
  },
  getPluginInfo: () => new info.PluginInfo().setVersion("0.0.0"),
  // Nothing has to be downloaded, and each resource names its plugin when it is registered.
  getRequiredPackages: () => new language.GetRequiredPackagesResponse(),
  run: runProgram,
  // On Ctrl-C the official language host interrupts the program.
  cancel() {
    program?.kill("SIGINT");
    return new empty.Empty();
  },
});

async function runProgram(request: language.RunRequest): Promise<language.RunResponse> {
  program = spawn(process.execPath, argumentsOf(request), {
    cwd: request.getInfo()?.getProgramDirectory(),
    env: environmentOf(request),
    stdio: ["ignore", "inherit", "inherit"],
  });

  const [code, signal] = await once(program, "close");
  const response = new language.RunResponse();
  if (code === 0) return response;
  if (code === errorReportedCode) return response.setBail(true);
  return response.setError(`Program exited with non-zero exit code: ${code ?? signal}`);
}

/** Returns `runtime.options` of Pulumi.yaml. */
function optionsOf(request: language.RunRequest): { typescript?: boolean; nodeargs?: string } {
  return request.getInfo()?.getOptions()?.toJavaScript() ?? {};
}

function argumentsOf(request: language.RunRequest): string[] {
  const project = request.getInfo();
  const folder = project?.getProgramDirectory() ?? "";
  const flags = {
    monitor: request.getMonitorAddress(),
    engine: engineAddress,
    organization: request.getOrganization(),
    project: request.getProject(),
    "root-directory": project?.getRootDirectory(),
    stack: request.getStack(),
    pwd: folder,
    parallel: request.getParallel(),
  };
  return [
    ...(optionsOf(request).nodeargs?.split(" ") ?? []),
    createRequire(join(folder, "index.js")).resolve(
      process.env.PULUMI_LANGUAGE_NODEJS_RUN_PATH || "@pulumi/pulumi/cmd/run/index.js",
    ),
    ...Object.entries(flags).flatMap(([name, value]) => [`--${name}`, String(value)]),
    ...(request.getDryrun() ? ["--dry-run"] : []),
    project?.getEntryPoint() ?? ".",
    ...request.getArgsList(),
  ];
}

function environmentOf(request: language.RunRequest): NodeJS.ProcessEnv {
  // The SDK expects keys in the form `<namespace>:config:<name>`.
  const config = request
    .getConfigMap()
    .toObject()
    .map(([key, value]) => [`${key.split(":")[0]}:config:${key.split(":").at(-1)}`, value]);
  return {
    ...process.env,
    // The program cannot use the plugins' compiled code, and selects its own (check-nodejs.mjs).
    NODE_COMPILE_CACHE: undefined,
    PULUMI_CONFIG: JSON.stringify(Object.fromEntries(config)),
    PULUMI_CONFIG_SECRET_KEYS: JSON.stringify(request.getConfigsecretkeysList()),
    ...(optionsOf(request).typescript === false ? {} : { PULUMI_NODEJS_TYPESCRIPT: "true" }),
  };
}
