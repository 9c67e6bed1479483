/** The fields of `phoebe status --json`, each with its content. */
export const statusFields = [
  [
    "`verdict`",
    "`as declared`, `different` or `unknown`. These correspond to the exit codes 0, 2 and 3.",
  ],
  [
    "`nodes`",
    "Each node's versions, health and `problems`, and whether the node is `paused` or a " +
      "`canary`. A canary is a node whose `talosVersion` differs from the cluster's.",
  ],
  [
    "`releases`",
    "Each Helm release's `version`, `lifecycle`, `problems` and `state`, which is `ready`, " +
      "`missing`, `failed`, `different`, `incomplete`, `not ready`, `unverified` or `unknown`.",
  ],
  ["`diagnosis`", "The problems that the preview reports too, each with its `remedies`."],
  ["`problems`", "The other problems that affect the whole cluster."],
  ["`remedies`", "What to do if the nodes' problems persist."],
  ["`rollout`", "`unfinished` or `halted`, if a rollout has not ended."],
  [
    "`flux`",
    "The objects that tell Flux what to sync. Each object has its Ready `condition`, and a " +
      "`state`, which is `ready`, `in progress`, `suspended`, `failing` or `missing`.",
  ],
  [
    "`plan`",
    "What `pulumi up` would do. Absent if phoebe cannot read its own data in the cluster. " +
      "`plan.work` lists the work that would run, and " +
      "`plan.prevented` lists what prevents that work. `plan.shown` has the rest of what the " +
      "plan shows. For example, `plan.shown.paused` lists the changes that each paused node is " +
      "missing.",
  ],
  [
    "`lease`",
    "The cluster-wide lock, if a run holds it. `holder` identifies the run, and `isOverdue` " +
      "says whether the run is late in renewing the lock.",
  ],
  ["`notCompared`", "With `--talosconfig`, what the status has left out. There is then no `plan`."],
  ["`snapshot`", "The newest etcd snapshot on this computer, if any."],
];
