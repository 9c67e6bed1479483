import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseJson } from "../../util/stored.ts";
import { isMapping } from "../../util/values.ts";
import { type Arguments, argv } from "../arguments.ts";
import { ProgramError, runProgram } from "../process.ts";

/** The parts of `helm install` that can be turned off. */
export interface InstallOptions {
  readonly skipCrds?: boolean;
  readonly skipHooks?: boolean;
  readonly skipWait?: boolean;
  /** Needs Helm 3.16. */
  readonly skipSchemaValidation?: boolean;
}

/** The arguments of `helm install`. */
export interface HelmInstall {
  readonly namespace: string;
  readonly name: string;
  /** The path of the chart archive. */
  readonly chart: string;
  readonly values: Record<string, unknown>;
  readonly labels: Record<string, string>;
  readonly timeoutSeconds: number;
  readonly options?: InstallOptions;
}

/** A CA certificate, a client certificate and its key, each as base64-encoded PEM. */
type Credentials = Readonly<Record<"ca" | "crt" | "key", string>>;

const credentialApi = "client.authentication.k8s.io/v1";
const credentialVariable = "PHOEBE_EXEC_CREDENTIAL";

/** The Helm CLI, for one API server. */
export class Helm {
  readonly #server: string;
  readonly #credentials: Credentials;
  readonly #signal: AbortSignal | undefined;

  constructor(server: string, credentials: Credentials, signal?: AbortSignal) {
    this.#server = server;
    this.#credentials = credentials;
    this.#signal = signal;
  }

  /** Installs a release and waits until it is ready. Helm refuses if the release exists. */
  install(release: HelmInstall): Promise<void> {
    return this.#deploy("install", release);
  }

  /** Gives a release exactly these values, and waits until it is ready. */
  upgrade(release: HelmInstall): Promise<void> {
    return this.#deploy("upgrade", release);
  }

  async #deploy(command: "install" | "upgrade", release: HelmInstall): Promise<void> {
    const flags = [
      command === "upgrade" && argv`--reset-values`,
      argv`--timeout=${release.timeoutSeconds}s --values=-`,
      flagsOf(release.options),
      await clientSideFlag(),
      Object.entries(release.labels).map(([key, value]) => argv`--labels=${key}=${value}`),
    ];
    await this.#run(release.namespace, argv`${command} ${release.name} ${release.chart} ${flags}`, {
      inputs: [JSON.stringify(release.values)],
      // Helm applies its timeout separately to the hooks before and after the install.
      timeout: 3 * release.timeoutSeconds + 60,
    });
  }

  /**
   * Returns the objects that an installation or upgrade would apply, as YAML, and changes nothing.
   * The chart can read the cluster, so the result may contain any Secret.
   *
   * @throws {ProgramError} If Helm would refuse, or cannot reach the cluster.
   */
  async dryRun(
    release: Pick<HelmInstall, "namespace" | "name" | "chart" | "values">,
  ): Promise<string> {
    const flags = argv`--install --dry-run=server --reset-values --values=- --output=json`;
    const args = argv`upgrade ${release.name} ${release.chart} ${flags} ${await clientSideFlag()}`;
    const options = { inputs: [JSON.stringify(release.values)], timeout: 120 };
    const result = parseJson(await this.#run(release.namespace, args, options));
    if (!isMapping(result)) throw new ProgramError("helm upgrade printed no JSON");
    return String(result.manifest ?? "");
  }

  /** Restores the objects of an earlier revision. It runs no hooks, and does not wait. */
  async rollBack(release: Pick<HelmInstall, "namespace" | "name">, revision: number) {
    const flags = argv`--no-hooks --history-max=0 ${await clientSideFlag()}`;
    const args = argv`rollback ${release.name} ${revision} ${flags}`;
    await this.#run(release.namespace, args, { timeout: 300 });
  }

  async #run(namespace: string, args: Arguments, options: { inputs?: string[]; timeout: number }) {
    using folder = mkdtempDisposableSync(join(tmpdir(), "phoebe-helm-"));
    const kubeconfig = join(folder.path, "kubeconfig");
    writeFileSync(kubeconfig, this.#kubeconfig(), { mode: 0o600 });
    return await runProgram(
      "helm",
      argv`${args} --namespace=${namespace} --kubeconfig=${kubeconfig}`,
      {
        ...options,
        env: this.#environment(),
        signal: this.#signal,
      },
    );
  }

  /**
   * Returns a kubeconfig that contains no private key. Helm reads its kubeconfig repeatedly, which
   * a file descriptor does not allow on macOS. So it gets a real file, and an exec plugin reads the
   * private key from the environment.
   */
  #kubeconfig(): string {
    const cluster = { server: this.#server, "certificate-authority-data": this.#credentials.ca };
    const exec = {
      apiVersion: credentialApi,
      command: "printenv",
      args: [credentialVariable],
      interactiveMode: "Never",
    };
    return JSON.stringify({
      apiVersion: "v1",
      kind: "Config",
      clusters: [{ name: "cluster", cluster }],
      users: [{ name: "admin", user: { exec } }],
      contexts: [{ name: "admin", context: { cluster: "cluster", user: "admin" } }],
      "current-context": "admin",
    });
  }

  #environment(): NodeJS.ProcessEnv {
    const { crt, key } = this.#credentials;
    const status = { clientCertificateData: atob(crt), clientKeyData: atob(key) };
    const credential = { apiVersion: credentialApi, kind: "ExecCredential", status };
    // Variables such as HELM_KUBEAPISERVER and HELM_DRIVER would redirect the install.
    const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("HELM_"));
    return { ...Object.fromEntries(inherited), [credentialVariable]: JSON.stringify(credential) };
  }
}

/**
 * Turns off Helm 4's server-side apply. With it, the field manager `helm` would remain an owner of
 * every field after Flux's takeover, so Flux could never remove one. Helm 3 has no such flag.
 */
async function clientSideFlag(): Promise<Arguments | undefined> {
  const version = await runProgram("helm", argv`version --short`);
  return /^v?3\./.test(version.trim()) ? undefined : argv`--server-side=false`;
}

const flagsOf = (options: InstallOptions = {}) => [
  !options.skipWait && argv`--wait`,
  options.skipCrds && argv`--skip-crds`,
  options.skipHooks && argv`--no-hooks`,
  options.skipSchemaValidation && argv`--skip-schema-validation`,
];
