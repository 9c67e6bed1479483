/** A node's `pin`: the hardware identifiers that its machine has to report. */
import { z } from "zod";
import type { HardwareIds } from "../clients/talos/api.ts";

const placeholderError = "is a placeholder that many machines report; pin another identifier";

/**
 * Recognizes what firmware reports if the vendor has left a field unset. One that is missed does no
 * harm beside a real identifier, because every part of a pin has to match.
 */
function isPlaceholder(value: string): boolean {
  const compact = value.toLowerCase().replaceAll(/[^a-z\d]/g, "");
  return (
    /^((.)\2*|none|na|unknown|default|empty|invalid)$/.test(compact) ||
    ["0123456789abcdef", "1234567890"].some((sequence) => sequence.startsWith(compact)) ||
    // A phrase, such as "To be filled by O.E.M." or "Default string".
    /^\D+ \D+$/.test(value) ||
    // AMI's default UUID, in both byte orders.
    /^(0300020004000500|0002000300040005)0006000700080009$/.test(compact)
  );
}

const identifier = (pattern: RegExp, error: string) =>
  z
    .string({ error })
    .regex(pattern, { error, abort: true })
    .refine((value) => !isPlaceholder(value), { error: placeholderError });

const identifiers = {
  mac: identifier(
    /^[\da-fA-F]{2}([:-][\da-fA-F]{2}){5}$/,
    "expected a MAC address such as 48:21:0b:3a:5c:01",
  )
    .overwrite((mac) => mac.toLowerCase().replaceAll("-", ":"))
    .describe(
      "The MAC address of any of the machine's network interfaces. Use the `permanentAddr` " +
        "that `talosctl get links -o yaml` shows. If the interface has no `permanentAddr`, use " +
        "its `hardwareAddr`.",
    ),
  serial: identifier(/\S/, "expected a serial number, in quotes if it has only digits")
    .trim()
    .describe("The machine's serial number, as shown by `talosctl get systeminformation`."),
  uuid: identifier(
    /^[\da-fA-F]{8}(-[\da-fA-F]{4}){3}-[\da-fA-F]{12}$/,
    "expected a UUID such as 4c4c4544-0051-3510-8052-b4c04f4d3732",
  )
    .toLowerCase()
    .describe("The machine's UUID, as shown by `talosctl get systeminformation`."),
};

const pinError = "expected a mapping with mac, serial or uuid";

/** The schema of `pin` in a node's entry. */
export const pinSchema = z
  .strictObject(identifiers, { error: pinError })
  .partial()
  .refine((pin) => Object.keys(pin).length > 0, {
    error: pinError,
    when: ({ issues }) => issues.length === 0,
  });

/** At least one identifier. */
export type Pin = z.output<typeof pinSchema>;

/** The keys of a pin. */
export const pinKeys = ["mac", "serial", "uuid"] as const;

/** Whether two identifiers are present and equal. Tools disagree about their letter case. */
export const isSameIdentifier = (a: string | undefined, b: string | undefined) =>
  a !== undefined && a.toLowerCase() === b?.toLowerCase();

/** An identifier in a pin that the machine does not have. */
export interface PinMismatch {
  readonly key: keyof Pin;
  readonly pinned: string;
  /** What the machine has instead. Empty if it reports nothing. */
  readonly found: readonly string[];
}

/** Compares a machine with a pin. An identifier that it does not report is a mismatch. */
export function findPinMismatches(pin: Pin, hardware: HardwareIds): PinMismatch[] {
  return pinKeys.flatMap((key) => {
    const pinned = pin[key];
    const found = key === "mac" ? hardware.macs : [hardware[key] ?? []].flat();
    const isMatch = found.some((value) => isSameIdentifier(value, pinned));
    return pinned === undefined || isMatch ? [] : [{ key, pinned, found }];
  });
}

/**
 * Makes a pin of the identifiers that tell a machine from others. Undefined if there are none.
 *
 * @param reported - What the machine reports, which may be empty or a placeholder.
 * @param others - What the stack's other machines report.
 */
export function suggestPin(reported: Pin, others: readonly Pin[]): Pin | undefined {
  const entries = pinKeys.flatMap((key) => {
    const { data: value } = identifiers[key].safeParse(reported[key]);
    const isShared = others.some((other) => isSameIdentifier(other[key], reported[key]));
    return value === undefined || isShared ? [] : [[key, value]];
  });
  return entries.length > 0 ? Object.fromEntries(entries) : undefined;
}
