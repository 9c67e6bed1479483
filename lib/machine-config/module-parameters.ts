/** The parameters that a config gives its kernel modules, and whether the kernel shows them. */

import { stringsIn } from "../util/values.ts";
import { osSettingsIn } from "./os-settings.ts";
import { documentsIn } from "./parse.ts";

/** One parameter of a module. Both names are spelled as in /sys/module. */
export interface ModuleParameter {
  /** The ID of the module as a setting, such as `module i915`. */
  readonly id: string;
  readonly module: string;
  readonly name: string;
  /** It may be secret. */
  readonly value: string;
}

/** Lists the parameters of a config's modules. As in the kernel, the last of a name counts. */
export function moduleParametersIn(config: string): ModuleParameter[] {
  const modules = osSettingsIn(documentsIn(config)).filter(({ kind }) => kind === "module");
  return modules.flatMap(({ id, key, value: entries }) => {
    const words = stringsIn(entries)
      .join(" ")
      .matchAll(/([\w.-]+)(?:=((?:"[^"]*"|\S)*))?/g);
    const values = new Map(
      // A switch without a value is on.
      [...words].map(([, name = "", value = "1"]) => [name.replaceAll("-", "_"), value]),
    );
    const module = key.replaceAll("-", "_");
    return [...values].map(([name, value]) => ({ id, module, name, value }));
  });
}

/** Reads a switch or an integer in any spelling that the kernel takes. */
function numberIn(text: string): bigint | undefined {
  if (/^(y|yes|on|true)$/i.test(text)) return 1n;
  if (/^(n|no|off|false)$/i.test(text)) return 0n;
  const [, sign, digits] = /^([+-]?)(0x[\da-f]+|0[0-7]*|[1-9]\d*)$/i.exec(text) ?? [];
  if (!digits) return undefined;
  return BigInt(digits.replace(/^0(?=\d)/, "0o")) * (sign === "-" ? -1n : 1n);
}

/**
 * Whether the value in /sys/module shows that a declared value is not in effect. A module may show
 * a value in a form of its own, such as bytes for `16G`, so a word and a number are not compared.
 */
export function contradicts(shown: string, declared: string): boolean {
  const items = shown.trim().split(",");
  return declared
    .replaceAll('"', "")
    .split(",")
    .some((wanted, index) => {
      const [number, shownNumber] = [numberIn(wanted), numberIn(items[index] ?? "")];
      if (number === undefined && shownNumber === undefined)
        return !shown.toLowerCase().includes(wanted.toLowerCase());
      if (number === undefined || shownNumber === undefined) return false;
      // An unsigned parameter shows -1 as its highest value.
      return ![number, BigInt.asUintN(32, number), BigInt.asUintN(64, number)].includes(
        shownNumber,
      );
    });
}
