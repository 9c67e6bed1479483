/** The fields of `phoebe status --json`, each with its content. */
export const statusFields = [
  ["`verdict`", "`as declared`, `different` or `unknown`, for the exit codes 0, 2 and 3."],
  [
    "`nodes`",
    "Each node's versions, health and `problems`, and whether the node is `paused` or a " +
      "`canary`, which has its own `talosVersion`.",
  ],
  [
    "`releases`",
    "Each Helm release's `version`, `lifecycle`, `problems` and `state`, which is `ready`, " +
      "`paused`, `suspended`, `missing`, `failed`, `different`, `incomplete`, `not ready`, " +
      "`unverified` or `unknown`.",
  ],
  ["`diagnosis`", "The problems that the preview reports too, each with its `remedies`."],
  ["`problems`", "The other problems that affect the whole cluster."],
  ["`remedies`", "What to do if the nodes' problems persist."],
  ["`rollout`", "`unfinished` or `halted`, if a rollout has not ended."],
  [
    "`flux`",
    "The objects that tell Flux what to sync, each with its Ready `condition` and its " +
      "`state`: `ready`, `in progress`, `suspended`, `failing` or `missing`.",
  ],
  [
    "`plan`",
    "What `pulumi up` would do. Absent if phoebe cannot read its own data in the cluster. " +
      "`plan.work` lists the work, and `plan.prevented` what prevents it. `plan.shown` has the " +
      "rest, such as the changes that paused nodes are missing, in `plan.shown.paused`.",
  ],
  [
    "`lease`",
    "The cluster-wide lock, if a run holds it. `holder` identifies the run, and `isOverdue` " +
      "says whether its renewal is late.",
  ],
  ["`notCompared`", "With `--talosconfig`, what the status has left out. There is then no `plan`."],
  ["`snapshot`", "The newest etcd snapshot on this computer, if any."],
  ["`snapshotElsewhere`", "A newer one that the cluster knows of: `takenBy` and `ageSeconds`."],
];
