/** Runs Node.js programs for the Pulumi engine where Pulumi's own language host cannot be had. */

import { type ChildProcess, spawn } from "node:child_process";
import { createRequire } from "node:module";
import { join } from "node:path";
import { LanguageRuntimeService } from "@pulumi/pulumi/proto/language_grpc_pb.js";
import language from "@pulumi/pulumi/proto/language_pb.js";
import info from "@pulumi/pulumi/proto/plugin_pb.js";
import empty from "google-protobuf/google/protobuf/empty_pb.js";
import { listen } from "./plugin.ts";

/** The exit code with which @pulumi/pulumi says that the user has been told already what went wrong. */
const reported = 32;

let engine = process.argv.at(-1) ?? "";
let program: ChildProcess | undefined;
// A program must not go on without the engine.
process.on("exit", () => program?.kill("SIGKILL"));

listen(LanguageRuntimeService, {
  handshake(request: InstanceType<typeof language.LanguageHandshakeRequest>) {
    engine = request.getEngineAddress();
    return new language.LanguageHandshakeResponse();
  },
  getPluginInfo: () => new info.PluginInfo().setVersion("0.0.0"),
  // The packages of a program say by themselves which plugins they need.
  getRequiredPackages: () => new language.GetRequiredPackagesResponse(),
  // On Ctrl-C the official language host interrupts the program.
  cancel() {
    program?.kill("SIGINT");
    return new empty.Empty();
  },
  async run(request: InstanceType<typeof language.RunRequest>) {
    const said = new language.RunResponse();
    const code = await run(request).catch((error: Error) => error.message);
    if (code === reported) return said.setBail(true);
    return code === 0
      ? said
      : said.setError(
          typeof code === "number"
            ? `Program exited with non-zero exit code: ${code}`
            : String(code),
        );
  },
});

function run(request: InstanceType<typeof language.RunRequest>): Promise<number | string> {
  const project = request.getInfo();
  const folder = project?.getProgramDirectory() ?? "";
  const options = (project?.getOptions()?.toJavaScript() ?? {}) as {
    typescript?: boolean;
    nodeargs?: string;
  };
  const config = Object.fromEntries(
    request
      .getConfigMap()
      .toObject()
      .map(([key, value]) => [`${key.split(":")[0]}:config:${key.split(":").at(-1)}`, value]),
  );
  const flags = {
    monitor: request.getMonitorAddress(),
    engine,
    organization: request.getOrganization(),
    project: request.getProject(),
    "root-directory": project?.getRootDirectory(),
    stack: request.getStack(),
    pwd: folder,
    parallel: request.getParallel(),
  };
  const args = [
    ...(options.nodeargs?.split(" ") ?? []),
    createRequire(join(folder, "index.js")).resolve("@pulumi/pulumi/cmd/run/index.js"),
    ...Object.entries(flags).flatMap(([name, value]) => [`--${name}`, String(value)]),
    ...(request.getDryrun() ? ["--dry-run"] : []),
    project?.getEntryPoint() ?? ".",
    ...request.getArgsList(),
  ];
  const env = {
    ...process.env,
    PULUMI_CONFIG: JSON.stringify(config),
    PULUMI_CONFIG_SECRET_KEYS: JSON.stringify(request.getConfigsecretkeysList()),
    ...(options.typescript === false ? {} : { PULUMI_NODEJS_TYPESCRIPT: "true" }),
  };
  const child = spawn(process.execPath, args, {
    cwd: folder,
    env,
    stdio: ["ignore", "inherit", "inherit"],
  });
  program = child;
  return new Promise((done, fail) => {
    child.once("error", fail);
    child.once("close", (code, killed) => done(code ?? `Program was ended by ${killed}`));
  });
}
