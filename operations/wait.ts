import { setTimeout as delay } from "node:timers/promises";
import { ProgramError } from "../clients/process.ts";
import { UserError } from "../config/errors.ts";

/** A failure that a person can do something about: its message is all that is printed. */
export class Failure extends UserError {}

/** It is not so yet, or cannot be told. Whoever waits asks again. */
export class NotYet extends UserError {}

/** Aborted when the script has to end. */
export const stop = new AbortController();
export const stopped = stop.signal;

/** For how many seconds a node is waited for, unless said otherwise. */
let patience = 600;
export function setPatience(seconds: number): void {
  patience = seconds;
}

/** A line of progress. Pulumi shows it beside the resource. */
export function say(line: string): void {
  process.stderr.write(`${line}\n`);
}

export interface Wait {
  /** Seconds until it fails; the stack's nodeTimeout unless said. */
  readonly timeout?: number;
  /** The same as a multiple of nodeTimeout. */
  readonly times?: number;
  /** What a person can do when it took too long. */
  readonly remedy?: string;
}

/** Asks until there is an answer, and says every 15 seconds why there is none. */
export async function waitFor<T>(
  what: string,
  ask: () => Promise<T>,
  { times = 1, timeout = patience * times, remedy = "" }: Wait = {},
): Promise<T> {
  const start = performance.now();
  const told = new Map<string, number>();
  for (;;) {
    stopped.throwIfAborted();
    let why: string;
    try {
      return await ask();
    } catch (error) {
      if (!(error instanceof NotYet || error instanceof ProgramError)) throw error;
      why = plainly(error.message);
    }
    const seconds = Math.round((performance.now() - start) / 1000);
    if (seconds - (told.get(why) ?? -15) >= 15) {
      say(`waiting for ${what}: ${why}`);
      told.set(why, seconds);
    }
    if (seconds >= timeout)
      throw new Failure(`Waited ${seconds} s for ${what}: ${why}. ${remedy}`.trim());
    // No node is asked more than twice a second.
    await delay(Math.min(500 + seconds * 20, 2000), undefined, { signal: stopped }).catch(() => {}); // the next round throws the reason
  }
}

/** What gRPC wraps in several layers, in the words that matter. */
function plainly(message: string): string {
  return message
    .replace(/rpc error: code = \w+ desc = /g, "")
    .replace(
      /connection error: desc = "transport: .*?((connection|no route|network|i\/o)[^":]*)"/g,
      "$1",
    )
    .replace(/\s+/g, " ")
    .slice(0, 400);
}

/** "c1 (10.60.0.10)" */
export const nameOf = ({ hostname, address }: { hostname: string; address: string }) =>
  `${hostname} (${address})`;
