/**
 * Descriptions of the environment variables that phoebe reads, by section of the reference.
 * A test fails if the code reads a variable that is not here, or no longer reads one that is.
 */
export const variables: Record<string, Record<string, string>> = {
  Rollouts: {
    PHOEBE_ALLOW:
      "[Names of stops](allow.md) that this run may pass, such as `drift/w2`, separated by commas",
    PHOEBE_PROBE_SUBNET:
      "A CIDR outside of which new endpoints and undeclared etcd members are not checked. " +
      "The lab sets it, to keep away from the real cluster",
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
  "Stack selection": {
    PULUMI_STACK: "The stack to use when `--stack` is not given",
    PULUMI_OPTION_STACK: "Takes precedence over `PULUMI_STACK`. Set by `phoebe lab env`",
    PULUMI_OPTION_CONFIG_FILE: "The stack file of `PULUMI_OPTION_STACK`. Set by `phoebe lab env`",
  },
  "Network and tools": {
    HTTPS_PROXY:
      "The [proxy](../guides/networking.md#connect-through-a-proxy) for nodes and `https://` URLs",
    HTTP_PROXY: "The proxy for `http://` URLs",
    NO_PROXY: "Addresses, subnets and domains to connect to directly",
    PATH: "Where phoebe looks for talosctl, Pulumi, kubectl, Helm and SOPS",
  },
  "The lab": {
    LAB_HELM:
      "The absolute path of the Helm CLI for the lab, such as Helm 4. Defaults to the lab's Helm 3",
    LAB_KUBERNETES_PLUGIN:
      "With `official`, the lab builds Pulumi's Kubernetes plugin if it cannot download it, " +
      "instead of using a stand-in",
    LAB_TOOLS:
      "The folder for the lab's tools. Defaults to the project's `.lab/tools` if that exists, " +
      "and otherwise to `phoebe/tools` in the cache directory",
    XDG_CACHE_HOME: "The cache directory. Defaults to `~/.cache`",
    LAB_PUBLISHERS: "The URL of a mirror that serves `https://dl.k8s.io/x` as `/dl.k8s.io/x`",
    LAB_PROGRAM:
      "A Pulumi program to run in the lab, such as `index.ts`. **It can create real resources.** " +
      "By default, the lab runs a program that has only the cluster",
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
    PHOEBE_SAVE_ENDING: "The file in which a run leaves its ending for `phoebe ci up`",
    PHOEBE_BACKUP_DIR: "Replaces `phoebe:backupDir` during `phoebe ci up`",
    PHOEBE_EXEC_CREDENTIAL: "Passes Kubernetes credentials to Helm",
    PULUMI_LANGUAGE_NODEJS_RUN_PATH: "Makes Pulumi start the lab's program",
    LAB_OWNER: "The ID of a process whose exit stops the simulated machines",
    LAB_REHEARSAL: "Marks the processes of a rehearsal, so that they can be stopped after a crash",
    LAB_SYNCED: "Tells the lab's `pulumi` wrapper that the lab already matches the stack file",
  },
};
