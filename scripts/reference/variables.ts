/**
 * Descriptions of the environment variables that phoebe reads, by section of the reference.
 * A test fails if the code reads a variable that is not here, or no longer reads one that is.
 * The variables that only the lab sets are in `lab/README.md` instead.
 */
export const variables: Record<string, Record<string, string>> = {
  Rollouts: {
    PHOEBE_ALLOW:
      "[Names of stops](overrides.md) that this run may pass, such as `drift/w2`, separated by commas",
    PHOEBE_PLAN: "A saved plan. `pulumi up` stops if it would do more, or if the files differ",
    PHOEBE_SAVE_PLAN: "A file to which `pulumi preview` and `pulumi up` write the plan as JSON",
  },
  Credentials: {
    OP_SERVICE_ACCOUNT_TOKEN: "The token of a 1Password service account",
    OP_ACCOUNT: "Your account name in the 1Password desktop app. Used if there is no token",
    PHOEBE_ALLOWED_SECRETS_COMMAND:
      "The only command that `phoebe:secrets` may name, as an argument list. If this is not " +
      "set, `phoebe ci preview` allows none, and other commands allow any",
    TALOSCONFIG:
      "The credentials for `phoebe import`, and the file for `phoebe talosconfig --merge`. " +
      "Defaults to `~/.talos/config`",
    KUBECONFIG:
      "`phoebe kubeconfig --merge` writes to its first file. Defaults to `~/.kube/config`",
  },
  Git: {
    GIT_DIR: "With `GIT_WORK_TREE`, a repository that must also ignore plaintext secrets files",
    GIT_WORK_TREE: "The files of that repository. It counts for files outside any other repository",
    GIT_INDEX_FILE: "Not used in that check, so that it also works in a git hook",
  },
  Pulumi: {
    PULUMI_STACK: "The stack to use when `--stack` is not given",
    PULUMI_BACKEND_URL: "Pulumi's backend. If this is set, a new project names no local backend",
    PULUMI_ACCESS_TOKEN: "The login to Pulumi Cloud, with the same effect",
    PULUMI_CONFIG_PASSPHRASE: "With it, `init` and `import` create the stack without a terminal",
    PULUMI_CONFIG_PASSPHRASE_FILE: "A file with that passphrase, with the same effect",
    PULUMI_HOME: "Where phoebe looks for an earlier `pulumi login`. Defaults to `~/.pulumi`",
    PULUMI_CREDENTIALS_PATH: "Takes precedence over `PULUMI_HOME` for that",
  },
  "Network and tools": {
    HTTPS_PROXY:
      "The [proxy](../guides/networking.md#connect-through-a-proxy) for nodes and `https://` URLs",
    HTTP_PROXY: "The proxy for `http://` URLs",
    NO_PROXY: "Addresses, subnets and domains to connect to directly",
    PATH: "Where phoebe looks for talosctl, Pulumi, kubectl, Helm and SOPS",
    XDG_CACHE_HOME: "Where phoebe caches what Kustomize has built. Defaults to `~/.cache`",
  },
  "GitHub Actions": {
    GITHUB_TOKEN: "The token with which `phoebe ci` posts comments, and downloads a saved plan",
    GITHUB_REPOSITORY: "The pull request's repository, as `owner/name`",
    GITHUB_API_URL: "The URL of GitHub's API. Defaults to `https://api.github.com`",
    GITHUB_SERVER_URL: "The server in the comment's link to the workflow run",
    GITHUB_RUN_ID: "The workflow run that the comment links to",
    RUNNER_ENVIRONMENT: "With `github-hosted`, `phoebe ci up` keeps no snapshots in a folder",
    RUNNER_TEMP: "Where `phoebe ci up` holds the snapshots that it encrypts",
  },
  "Internal (do not set)": {
    RUN: "What the plan allows a step to do. A new value makes Pulumi run the step",
    RUN_SETTINGS: "The timeouts and health checks for a step. A new value does not run it",
    PULUMI_COMMAND_STDOUT: "The output of a step's previous run",
    PULUMI_CONFIG_SECRET_KEYS: "The settings that Pulumi has decrypted for the program",
    PULUMI_NODEJS_TYPESCRIPT: "Whether Pulumi compiles the program, which then needs source maps",
    PHOEBE_SAVE_ENDING: "The file in which a run leaves its ending for `phoebe ci up`",
    PHOEBE_BACKUP_DIR: "Replaces `phoebe:backupDir` during `phoebe ci up`",
    PHOEBE_EXEC_CREDENTIAL: "Passes Kubernetes credentials to Helm",
  },
};
