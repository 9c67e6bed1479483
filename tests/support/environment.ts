/**
 * The environment of every test suite. A contributor's shell may point at a real cluster, vault,
 * Pulumi backend or git repository, so the tests inherit only the variables that are listed here.
 */
import { realpathSync } from "node:fs";
import { devNull, tmpdir } from "node:os";
import { join, resolve } from "node:path";

const inherited = [
  /^(PATH|HOME|USER|TERM|NO_COLOR|CI|GITHUB_ACTIONS)$/,
  /^(NODE_ENV|NODE_COMPILE_CACHE|TEST|VITEST\w*)$/,
  // The tests' own settings. Some tests do more for a certain npm script.
  /^npm_lifecycle_event$/,
  /^LAB_(TOOLS|PUBLISHERS|HELM|KUBERNETES_PLUGIN)$/,
  /^(SIMULATION|MUTATION|IMPORT)_(SEED|COUNT)$/,
  /^(BENCH_JOBS|REBUILD_SECONDS|TALOS_SCHEMA|FLUX_SCHEMA|CONTRACT_\w+)$/,
  // Proxies, package mirrors and caches.
  /^((https?|no)_proxy|npm_config_\w+)$/i,
  /^(NPM_TOKEN|NODE_AUTH_TOKEN|NODE_EXTRA_CA_CERTS|SSL_CERT_(FILE|DIR)|GO[A-Z]+)$/,
  // What a version manager's shim needs to find its program.
  /^(XDG_\w+_HOME|(ASDF|MISE)_\w+_(DIR|PATHS|VERSION))$/,
];

const root = resolve(import.meta.dirname, "../..");

/** Returns the variables that replace the user's and the system's git config. */
function gitVariables(): Record<string, string> {
  const settings = Object.entries({
    // git reads these two files from ~/.config/git even without a config.
    "core.excludesFile": devNull,
    "core.attributesFile": devNull,
    // In a dev container, the clone may belong to another user.
    "safe.directory": root,
  });
  return Object.fromEntries([
    ["GIT_CONFIG_GLOBAL", devNull],
    ["GIT_CONFIG_NOSYSTEM", "1"],
    ["GIT_CONFIG_COUNT", String(settings.length)],
    ...settings.flatMap(([key, value], index) => [
      [`GIT_CONFIG_KEY_${index}`, key],
      [`GIT_CONFIG_VALUE_${index}`, value],
    ]),
  ]);
}

/** Replaces this process's variables, and so those of all that it starts. It may be repeated. */
export function useTestEnvironment(): void {
  const home = join(root, "node_modules/.cache/home");
  const own = {
    ...gitVariables(),
    LANG: "C.UTF-8",
    TZ: "UTC",
    // On macOS, the temporary folder is behind a symbolic link, and tests compare paths.
    TMPDIR: realpathSync(tmpdir()),
    // A shim of mise would give its program the variables in the user's mise.toml.
    MISE_NO_ENV: "1",
    // Without these, each program would use the user's files in the home folder.
    KUBECONFIG: join(home, "kubectl/config"),
    KUBECACHEDIR: join(home, "kubectl"),
    KUBERC: "off",
    TALOSCONFIG: join(home, "talosctl/config"),
    TALOS_HOME: join(home, "talosctl"),
    PULUMI_HOME: join(home, "pulumi"),
    HELM_CONFIG_HOME: join(home, "helm/config"),
    HELM_CACHE_HOME: join(home, "helm/cache"),
    HELM_DATA_HOME: join(home, "helm/data"),
  };
  for (const name of Object.keys(process.env))
    if (!inherited.some((pattern) => pattern.test(name))) delete process.env[name];
  Object.assign(process.env, own);
}
