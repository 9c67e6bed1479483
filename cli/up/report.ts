/** Collects what Pulumi reports during a preview or an update. */
import type { DiagnosticEvent, EngineEvent } from "@pulumi/pulumi/automation/index.js";
import { stoppedMessage } from "../../lib/steps/protocol.ts";
import { screenStyle } from "../../lib/util/style.ts";
import { type Change, isPhoebeStep, resourceNameOf, stackType, verbOf } from "./changes.ts";

/** A message that Pulumi would print at the end of a run. */
interface Message {
  readonly text: string;
  /** The resource that the message is about. */
  readonly urn?: string;
}

/** What Pulumi adds to the errors of any run that does not succeed. */
const closingError = /^error: (update|preview) (failed|cancell?ed)$/;
/** The plan has already said this, in `describePendingOperations`. */
const pendingOperations =
  /^(warning: )?Attempting to deploy or update resources with \d+ pending op/;
/** What a cancellation makes of a running step, and of the program. */
const killedStep = /^error: (signal: \w+|context canceled): running "/;
const killedProgram = /^error: .*Program exited with non-zero exit code: (SIGINT|-1)$/;
/** Each of the program's pending requests fails like this, once an error has stopped the engine. */
const lostEngine =
  /^error: Running program .*Error: 14 UNAVAILABLE: .*\/@pulumi\/pulumi\/runtime\//s;

/** What one run of Pulumi has reported so far. */
export class EngineReport {
  /** Pulumi handles Ctrl-C only while it is `running`. Otherwise it exits, and keeps its lock. */
  stage: "starting" | "running" | "ending" = "starting";
  /** The latest status of the stack itself, which says what the plan waits for. */
  status: string | undefined;
  readonly #changes = new Map<string, Change>();
  /** The resources whose refresh has begun. In an update, its end looks like another operation. */
  readonly #refreshing = new Set<string>();
  readonly #messages: Message[] = [];

  /** All operations, including those without an effect. */
  get changes(): Change[] {
    return [...this.#changes.values()];
  }

  /**
   * Adds an event, or a line that Pulumi has printed outside its events.
   *
   * @returns The text of a passing status, which is not kept.
   */
  record(event: EngineEvent | string): string | undefined {
    if (typeof event === "string") return void this.#messages.push({ text: event });
    if (event.preludeEvent) this.stage = "running";
    if (event.summaryEvent ?? event.cancelEvent) this.stage = "ending";
    if (event.policyEvent)
      this.#messages.push({ urn: event.policyEvent.resourceUrn, text: event.policyEvent.message });
    this.#recordChange(event);
    return event.diagnosticEvent && this.#recordDiagnostic(event.diagnosticEvent);
  }

  #recordChange({ resourcePreEvent, resOutputsEvent, resOpFailedEvent }: EngineEvent): void {
    const step = (resourcePreEvent ?? resOutputsEvent ?? resOpFailedEvent)?.metadata;
    if (!step) return;
    if (resourcePreEvent && step.op === "refresh") {
      this.#refreshing.add(step.urn);
      return;
    }
    const isRefresh = this.#refreshing.delete(step.urn) && !resourcePreEvent;
    const state = resourcePreEvent ? "started" : resOutputsEvent ? "done" : "failed";
    const change = { step, isRefresh, state } as const;
    this.#changes.set(`${verbOf(change)} ${step.urn}`, change);
  }

  #recordDiagnostic({ urn, prefix = "", message, severity, ephemeral }: DiagnosticEvent) {
    const text = `${prefix}${message}`.trimEnd();
    if (!text || (severity as string) === "debug" || pendingOperations.test(text)) return undefined;
    const entry = { text, urn: urn?.includes(`::${stackType}::`) ? undefined : urn };
    if (!ephemeral) return void this.#messages.push(entry);
    if (!entry.urn) this.status = text;
    return formatMessage(entry);
  }

  /**
   * Lists the warnings, the errors and whatever the program has printed. It leaves out the
   * errors that repeat what the caller says itself: that the run has failed, or was interrupted. After
   * a resource's error, it also leaves out the program's failures to reach the engine.
   */
  messages(shown: { readonly interruption?: boolean; readonly stop?: boolean } = {}): string[] {
    const steps = this.changes.flatMap(({ step }) => (isPhoebeStep(step) ? step.urn : []));
    const isRepetition = ({ urn = "", text }: Message) =>
      steps.includes(urn)
        ? (shown.interruption && killedStep.test(text)) ||
          (shown.stop && text.includes(stoppedMessage))
        : closingError.test(text) || (shown.interruption && killedProgram.test(text));
    const hasCause = this.#messages.some(({ urn, text }) => urn && text.startsWith("error: "));
    return this.#messages
      .filter((message) => !isRepetition(message) && !(hasCause && lostEngine.test(message.text)))
      .map(formatMessage);
  }
}

/** The label that Pulumi puts before a message. It may follow a resource's name. */
const labelPattern = /(?<=^(?:\S+: )?)(?:warning|error):/;

/** Marks the label of each warning and error, and puts a blank line between such messages. */
export function markMessages(messages: readonly string[]): string[] {
  const mark = (label: string) =>
    label === "error:" ? screenStyle.danger(label) : screenStyle.warning("Warning:");
  return messages.flatMap((text, index) => [
    ...(index > 0 && labelPattern.test(text) ? screenStyle.gap : []),
    text.replace(labelPattern, mark),
  ]);
}

const formatMessage = ({ urn, text }: Message) => (urn ? `${resourceNameOf(urn)}: ${text}` : text);
