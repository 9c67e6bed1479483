/** A simulated user of phoebe: a computer, a Pulumi state, and a model of Pulumi's engine. */

import { isDeepStrictEqual } from "node:util";
import { findNextOpening } from "../../../lib/config/maintenance.ts";
import { rebootNodes, selectNodes } from "../../../lib/operations/reboot.ts";
import { removeNode } from "../../../lib/operations/remove-node.ts";
import { resetCluster } from "../../../lib/operations/reset.ts";
import { restoreCluster } from "../../../lib/operations/restore/restore.ts";
import type { VerifiedSnapshot } from "../../../lib/operations/restore/snapshot-file.ts";
import { type ClusterStatus, readStatus } from "../../../lib/operations/status.ts";
import type { AskConsent } from "../../../lib/operations/wipe.ts";
import { beginRelease } from "../../../lib/rollout/actions/release.ts";
import { applyStep } from "../../../lib/rollout/apply.ts";
import { formatPlan, formatRefusals } from "../../../lib/rollout/format/plan.ts";
import type { Context, Overrides } from "../../../lib/rollout/model/context.ts";
import { type ClusterRef, type Declared, refOf } from "../../../lib/rollout/model/declared.ts";
import type { Plan } from "../../../lib/rollout/model/plan.ts";
import {
  parseRecord,
  type RestoreRecord,
  restoreFormat,
} from "../../../lib/rollout/model/restore-record.ts";
import { type Approval, splitSettings } from "../../../lib/rollout/model/step.ts";
import { consentNameOf } from "../../../lib/rollout/observe/data/loss.ts";
import { observeRun } from "../../../lib/rollout/observe-run.ts";
import { type Limits, limitsOf } from "../../../lib/rollout/plan/limits.ts";
import { type PlannedRun, plan as planFrom } from "../../../lib/rollout/plan/plan.ts";
import { generationsIn } from "../../../lib/rollout/plan/recorded.ts";
import type { PlanSources, RecordedStep } from "../../../lib/rollout/plan/sources.ts";
import {
  type AppStep,
  onlyRunsPlannedWork,
  type PlannedStep,
  stepsOf,
} from "../../../lib/rollout/plan/steps.ts";
import { StopError } from "../../../lib/rollout/stop/error.ts";
import { orderRemedies, type Remedy } from "../../../lib/rollout/stop/remedy.ts";
import { remediesOf, type Stop } from "../../../lib/rollout/stop/stop.ts";
import { planUntilWindow } from "../../../lib/rollout/until-window.ts";
import { fromState, resultFormat, settingsFormat } from "../../../lib/steps/stored.ts";
import { UserError } from "../../../lib/util/errors.ts";
import { redact, redactValues } from "../../../lib/util/redact.ts";
import { toStored } from "../../../lib/util/stored.ts";
import type { Cluster } from "../model/cluster.ts";
import { contextFor } from "../model/context.ts";
import type { Oracle } from "../model/oracle.ts";
import { Process, type Run } from "../model/process.ts";
import { planRun } from "./plan-run.ts";
import { planEditedReleases } from "./render-releases.ts";
import type { Stack } from "./stack.ts";

/** The outcome of one command. `seconds` is its duration in virtual time. */
export interface RunResult {
  outcome: "succeeded" | "refused" | "failed" | "killed";
  /** Why the plan was refused, or the errors of the failed steps. */
  error: string;
  /** The stops of the failed steps. */
  readonly stops: Stop[];
  /** What the user can do about the plan's refusals or blocked nodes, and then about `stops`. */
  readonly remedies: readonly Remedy[];
  plan: Plan | undefined;
  /** The plan as `pulumi up` printed it. */
  readonly planText?: string;
  readonly log: string[];
  /** The requests that changed a machine or evicted pods, such as `reboot c1`. */
  readonly changes: string[];
  /** The names of the steps that ran. */
  readonly steps: string[];
  seconds: number;
}

interface StoredStep extends RecordedStep {
  readonly cluster: ClusterRef;
  /** In the format in which Pulumi stores them, as is `record`. */
  readonly settings: object;
  readonly approval: Approval | undefined;
}

/** A preview's plan, and what it leaves for the update. */
export interface Preview {
  readonly plan: Plan;
  readonly limits: Limits;
}

type ActiveRun = Run & RunResult;

/** The ending of a run begins with its blocked nodes. A refused run has no ending. */
function listRemedies(plan: Plan | undefined, stops: readonly Stop[]): Remedy[] {
  const { refusals = [], blocked = [] } = plan?.prevented ?? {};
  const findings = refusals.length > 0 ? refusals : blocked;
  return [
    ...orderRemedies(findings.flatMap(({ remedies = [] }) => remedies)),
    ...stops.filter(({ code }) => code !== "blocked" || !blocked.length).flatMap(remediesOf),
  ];
}

/** All advice of a plan, including that of its warnings. */
function adviceIn(plan: Plan | undefined): Remedy[] {
  if (!plan) return [];
  const { refusals, blocked } = plan.prevented;
  return [...refusals, ...blocked, ...plan.shown.warnings].flatMap(({ remedies }) => remedies);
}

/**
 * Runs phoebe's commands. Its methods need a running scheduler. Tests use them through
 * `Simulation`.
 */
export class SimulatedUser {
  /** Pulumi's state, by step name. */
  state = new Map<string, StoredStep>();
  /** The variables that the user has exported, and that so apply to every command. */
  exported: Partial<Overrides> = {};
  /** The user's answer to a confirmation prompt. */
  askConsent: AskConsent = async () => {};
  /** The values of `--erase-data`. */
  eraseData: readonly string[] = [];
  /** If false, stops are left to the gates, as if they had appeared after the `preflight` step. */
  looksForStops = true;
  /** If false, a closed window is left to the gates, as if it had closed after the plan. */
  plansForWindows = true;
  /** The stops of all of its commands. */
  readonly stops: Stop[] = [];
  /** Whether its last command was a `pulumi up` that has succeeded. */
  isGreen = false;
  lastPreview: Preview | undefined;
  /** The confirmed `reset` or `restore` that has not succeeded yet, if any. */
  unfinishedWipe: Run["confirmedWipe"];
  /** The text of the file that holds the progress of a restore. */
  restoreFile: string | undefined;
  /** Is told of each update's plan, and returns the listener for that update's progress. */
  follow: ((planned: PlannedRun) => Context["report"]) | undefined;
  readonly #name: string;
  readonly #stack: Stack;
  readonly #cluster: Cluster;
  readonly #oracle: Oracle;
  readonly #onCall: Run["onCall"];
  readonly #processes = new Map<string, Process>();

  constructor(name: string, cluster: Cluster, oracle: Oracle, stack: Stack, onCall: Run["onCall"]) {
    this.#stack = stack;
    this.#name = name;
    this.#cluster = cluster;
    this.#oracle = oracle;
    this.#onCall = onCall;
  }

  /** Ends all of its processes at once, without any cleanup. */
  kill(): void {
    this.#cluster.trace(`* ${this.#name}'s run is killed`);
    for (const process of this.#processes.values()) process.kill();
  }

  preview(declared: Declared, overrides: Partial<Overrides>): Promise<RunResult> {
    return this.#run("preview", declared, overrides, (run) =>
      this.#spawn(run, "plan", async (context) => {
        const sources = await this.#observe(context, declared, "preview");
        const steps = [...this.state.values()];
        const plan = planFrom({ ...sources, record: steps });
        this.#recordPlan(run, plan);
        this.lastPreview = { plan, limits: limitsOf(plan, generationsIn(steps)) };
      }),
    );
  }

  /** Reads the status, and passes it to `show`. */
  status(declared: Declared, show?: (status: ClusterStatus) => void): Promise<RunResult> {
    return this.#run("status", declared, {}, (run) =>
      this.#spawn(run, "status", async (context) => {
        const planned = await planRun(context, declared, "preview");
        Object.assign(planned, this.#readWindow(context, declared));
        const status = await readStatus(context, declared, planned);
        this.#oracle.onAdvice(run, [...status.remedies, ...adviceIn(status.plan)]);
        show?.(status);
      }),
    );
  }

  /** @param preview - What the user has confirmed. Without it, this is `--skip-preview`. */
  up(declared: Declared, overrides: Partial<Overrides>, preview?: Preview): Promise<RunResult> {
    return this.#run("up", declared, overrides, async (run) => {
      run.previewLines = preview && formatPlan(preview.plan);
      let planned: PlannedRun | undefined;
      await this.#spawn(run, "plan", async (context) => {
        const confirmed = preview ? [preview.limits] : [];
        const sources = await this.#observe(context, declared, "up", confirmed);
        planned = await planUntilWindow(context, { ...sources, plan: planFrom(sources) });
        Object.assign(run, { declared: planned.declared });
        this.#recordPlan(run, planned.plan);
        run.planLines = formatPlan(planned.plan);
        run.onEvent = this.follow?.(planned);
      });
      if (!planned || run.outcome !== "succeeded") return;
      const names = await this.#runSteps(run, planned);

      // Without releases, the first etcd snapshot follows the end of the rollout, and may fail by itself.
      if (declared.releases.length > 0) run.backupStartedAt = undefined;
      if (run.outcome === "succeeded" || run.backupStartedAt) this.#oracle.onRolloutSuccess(run);
      if (run.stops.length > 0) this.#oracle.onRolloutFailure(run);
      if (run.outcome !== "succeeded") return;
      this.state = new Map([...this.state].filter(([name]) => names.includes(name)));
    });
  }

  removeNode(
    declared: Declared,
    hostname: string,
    how: "reset" | "lost",
    overrides: Partial<Overrides>,
  ): Promise<RunResult> {
    const peers = declared.nodes.filter(({ paused }) => !paused).map(refOf);
    return this.#run(`remove-node ${hostname} --${how}`, declared, overrides, (run) =>
      this.#spawn(run, "remove-node", (context) =>
        removeNode(context, {
          hostname,
          how,
          peers,
          eraseData: this.eraseData,
          askConsent: this.#consentPrompt(run, { confirmedRemoval: hostname }),
        }),
      ),
    );
  }

  restore(
    declared: Declared,
    snapshot: VerifiedSnapshot,
    overrides: Partial<Overrides>,
    replace: boolean,
  ) {
    const recordStore = {
      read: () => (this.restoreFile ? parseRecord("db.restoring", this.restoreFile) : undefined),
      write: (record: RestoreRecord | undefined) => {
        this.restoreFile = record && JSON.stringify(toStored(restoreFormat, record));
      },
    };
    return this.#run("restore", declared, overrides, (run) => {
      run.isRestore = true;
      run.mayReplace = replace;
      const askConsent = this.#consentPrompt(run, { confirmedWipe: "restore" });
      return this.#spawn(run, "restore", async (context) => {
        await restoreCluster(context, {
          replace,
          nodes: declared.nodes,
          snapshot,
          eraseData: this.eraseData,
          askConsent,
          recordStore,
        });
      });
    });
  }

  reset(declared: Declared, overrides: Partial<Overrides>): Promise<RunResult> {
    const forgetCluster = async () => {
      if (this.#cluster.machines.some(({ etcdData }) => etcdData))
        this.#oracle.report("bootstrap: the cluster is forgotten while a node has its data");
      this.state.clear();
      this.#cluster.exists = false;
    };
    const { snapshots, machines } = this.#cluster;
    const lastMembers = machines
      .filter(({ hostname }) => snapshots.length > 0 && hostname.startsWith("c"))
      .map(({ hostname, address }) => ({ hostname, address }));
    return this.#run("reset", declared, overrides, (run) => {
      const askConsent = this.#consentPrompt(run, { confirmedWipe: "reset" });
      return this.#spawn(run, "reset", (context) =>
        resetCluster(context, { nodes: declared.nodes, lastMembers, askConsent, forgetCluster }),
      );
    });
  }

  /** Returns a prompt that records the user's consent. A wipe without consent is a violation. */
  #consentPrompt(
    run: ActiveRun,
    consent: Pick<Run, "confirmedRemoval" | "confirmedWipe">,
  ): AskConsent {
    return async (plan) => {
      this.#oracle.onOutput(JSON.stringify(redactValues(plan)));
      await this.askConsent(plan);
      // Only in `reset` is confirming the list consent to lose what it names.
      const isReset = consent.confirmedWipe === "reset";
      const namedData = isReset ? plan.losses.map(consentNameOf) : this.eraseData;
      this.unfinishedWipe = consent.confirmedWipe ?? this.unfinishedWipe;
      Object.assign(run, consent, { namedData, confirmedAt: this.#cluster.scheduler.now });
    };
  }

  reboot(declared: Declared, hostnames: readonly string[], overrides: Partial<Overrides>) {
    const { nodes } = declared;
    return this.#run("reboot", declared, overrides, async (run) => {
      await this.#spawn(run, "reboot", async (context) =>
        rebootNodes(context, nodes, selectNodes(nodes, hostnames)),
      );
      if (run.outcome === "succeeded") this.#oracle.onRolloutSuccess(run);
    });
  }

  command(
    declared: Declared,
    work: (context: Context) => Promise<void>,
    overrides: Partial<Overrides> = {},
  ): Promise<RunResult> {
    return this.#run("a command", declared, overrides, (run) => this.#spawn(run, "command", work));
  }

  async #run(
    command: string,
    declared: Declared,
    overrides: Partial<Overrides>,
    work: (run: ActiveRun) => Promise<void>,
  ): Promise<RunResult> {
    const start = this.#cluster.scheduler.now;
    const run: ActiveRun = {
      operator: this.#name,
      startedAt: start,
      declared,
      overrides: {
        ...this.exported,
        ...overrides,
        allow: [...(this.exported.allow ?? []), ...(overrides.allow ?? [])],
      },
      recordedSteps: new Set(this.state.keys()),
      isBringUp: !this.#cluster.exists,
      onCall: (moment, call, mutates) => {
        if (moment === "before" && mutates) this.#oracle.onMutatingCall(run, call);
        this.#onCall(moment, call, mutates);
      },
      outcome: "succeeded",
      error: "",
      stops: [],
      remedies: [],
      plan: undefined,
      log: [],
      changes: [],
      steps: [],
      seconds: 0,
    };
    this.#cluster.trace(`* ${this.#name} runs ${command}`);
    await work(run);

    const { outcome, stops, plan, log, changes, steps } = run;
    if (outcome === "succeeded" && command === this.unfinishedWipe) this.unfinishedWipe = undefined;
    this.stops.push(...stops);
    this.isGreen = command === "up" && outcome === "succeeded";
    this.#oracle.onAdvice(run, [...stops.flatMap(remediesOf), ...adviceIn(plan)]);
    const error = redact(run.error);
    this.#oracle.onOutput(error);
    this.#cluster.trace(`* ${this.#name}'s ${command}: ${outcome} ${error}`);
    return {
      outcome,
      error,
      stops,
      remedies: outcome === "succeeded" ? [] : listRemedies(plan, stops),
      plan,
      planText: run.planLines?.join("\n"),
      log,
      changes,
      steps,
      seconds: this.#cluster.scheduler.now - start,
    };
  }

  #recordPlan(run: ActiveRun, plan: Plan): void {
    run.plan = plan;
    this.#oracle.onOutput(JSON.stringify(redactValues(plan)));
    for (const line of formatPlan(plan)) this.#cluster.trace(`  plan: ${line}`);
    if (plan.prevented.refusals.length === 0) return;
    run.outcome = "refused";
    run.error = formatRefusals(plan.prevented.refusals);
  }

  /** Reads what a plan is made from, including the releases. */
  async #observe(...args: Parameters<typeof observeRun>): Promise<PlanSources> {
    // Pulumi knows this from the run's own state, so another run's Helm cannot change it meanwhile.
    const editedReleases = this.#stack.releases.filter(({ edit }) => edit).map(({ name }) => name);
    const sources = await observeRun(...args);
    const { releases } = this.#stack;
    return {
      ...sources,
      ...this.#readWindow(args[0], sources.declared),
      releases: await planEditedReleases(args[0], this.#cluster, releases, sources),
      editedReleases,
    };
  }

  #readWindow({ clock }: Pick<Context, "clock">, { cluster }: Declared) {
    const opening = findNextOpening(cluster.windows ?? [], clock.now());
    return opening && this.plansForWindows && { closedWindow: { opensAt: Number(opening) / 1000 } };
  }

  /** Starts each step as soon as its dependencies have ended. Returns the names of the steps. */
  async #runSteps(run: ActiveRun, planned: PlannedRun): Promise<string[]> {
    const { declared, plan, editedReleases } = planned;
    const runId = `run-${this.#cluster.nextId()}`;
    const steps = stepsOf(declared, plan, runId, editedReleases);
    const ends = new Map(steps.map(({ name }) => [name, Promise.withResolvers<void>()]));
    await Promise.all(
      steps.map(async (step) => {
        await Promise.all(step.after.map((name) => ends.get(name)?.promise));
        await ("applies" in step
          ? this.#runHelm(run, runId, planned, step)
          : this.#runStep(run, step));
        ends.get(step.name)?.resolve();
      }),
    );
    return [...ends.keys()];
  }

  /** Applies a release's edit, if it has one. Like Helm without `--wait`, it returns at once. */
  async #runHelm(
    run: ActiveRun,
    runId: string,
    planned: PlannedRun,
    { name }: AppStep,
  ): Promise<void> {
    const release = this.#stack.releases.find((each) => each.name === name);
    if (run.outcome !== "succeeded" || !release || !planned.editedReleases?.includes(name)) return;
    run.steps.push(name);
    await this.#spawn(run, name, async (context, process) => {
      const change = { name, version: "1.0.0", isInstall: false };
      await beginRelease({ ...context, runId }, planned, change, !release.keepsPods);
      process.trace(`> helm upgrade ${name}`);
      this.#oracle.onRelease(process);
      run.changes.push(`helm ${name}`);
      release.edit?.();
      release.edit = undefined;
      this.#cluster.reconcile();
      run.onCall("after", `helm ${name}`, true);
    });
  }

  /** Follows the rules in `components/step.ts`. */
  async #runStep(run: ActiveRun, step: PlannedStep): Promise<void> {
    if (run.outcome !== "succeeded") return;
    const { name, input } = step;
    const [cluster, declaredSettings] = splitSettings(run.declared.cluster);
    const stored = this.state.get(name);
    // Without a new approval, Pulumi passes the stored one, and its settings (`ignoreChanges`).
    const { approval, settings } =
      stored && !step.approval
        ? stored
        : { approval: step.approval, settings: toStored(settingsFormat, declaredSettings) };
    const inputs = { input, cluster, settings, approval };

    if (!step.approval) {
      if (onlyRunsPlannedWork(input)) return void this.state.set(name, stored ?? inputs);
      const isUnchanged = isDeepStrictEqual([stored?.input, stored?.cluster], [input, cluster]);
      if (stored && (isUnchanged || input.kind === "backup")) return;
    }

    run.steps.push(name);
    await this.#spawn(run, name, async (context) => {
      const stepContext = {
        ...context,
        cluster: { ...cluster, ...fromState(settingsFormat, settings) },
      };
      const passed =
        approval && !this.looksForStops ? { ...approval, preflight: undefined } : approval;
      const previous = stored?.record && fromState(resultFormat, stored.record);
      const record = await applyStep(stepContext, input, passed, previous);
      this.state.set(name, { ...inputs, record: toStored(resultFormat, record) });
    });
  }

  async #spawn(
    run: ActiveRun,
    name: string,
    work: (context: Context, process: Process) => Promise<void>,
  ) {
    const process = new Process(this.#cluster, run, name);
    // Only processes on the same computer can be known to have exited.
    const hasExited = (id: string) => this.#processes.get(id)?.exitedAt !== undefined;
    const context = contextFor(this.#cluster, process, this.#oracle, hasExited);
    this.#processes.set(process.id, process);

    try {
      const result = await process.execute(process.sleep(0.3).then(() => work(context, process)));
      if (result === "killed") run.outcome = "killed";
      else this.#oracle.onProcessSuccess(process);
    } catch (error) {
      const { message, stack } = error as Error;
      if (!(error instanceof UserError)) this.#oracle.report(`crash: ${stack}`);
      if (error instanceof StopError) run.stops.push(error.stop);
      process.trace("exits with an error");
      run.outcome = "failed";
      run.error = `${run.error}\n${message}`.trim();
    }
  }
}
