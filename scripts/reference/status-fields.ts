/** The fields of `phoebe status --json`, each with its content. */
export const statusFields = [
  ["`verdict`", "`as declared`, `different` or `unknown`, with the exit codes 0, 2 and 3."],
  [
    "`nodes`",
    "Each node's versions, health and `problems`, and whether it is `paused` or a `canary` " +
      "(its `talosVersion` differs from the stack's).",
  ],
  ["`problems`", "Problems of the whole cluster."],
  [
    "`flux`",
    "Each object that tells Flux what to sync, its Ready `condition`, and its `state`: `ready`, " +
      "`in progress`, `suspended`, `failing` or `missing`.",
  ],
  [
    "`plan`",
    "What `pulumi up` would do. `plan.work` is what runs, `plan.prevented` what prevents it, " +
      "and `plan.shown` the rest. `plan.shown.paused` lists what each paused node is missing.",
  ],
  [
    "`lease`",
    "If a run holds the cluster-wide lock: its `holder`, and whether its renewal `isOverdue`.",
  ],
  ["`snapshot`", "The newest etcd snapshot on this computer, if any."],
];
