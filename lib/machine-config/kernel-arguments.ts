/** Talos's rules for which kernel arguments a node boots with. */
import { docLink } from "../util/paths.ts";
import { stringsIn, valueAt } from "../util/values.ts";
import { schematicStringsAt } from "./image-traits.ts";
import { pathOf } from "./lookup.ts";
import { documentsIn } from "./parse.ts";
import { readSetting } from "./read.ts";

/** Returns the part of an argument before its `=`. */
const argumentNameOf = (argument: string) => argument.replace(/=.*/, "");

/**
 * Splits a command line into arguments that can be compared. Talos writes `name=` as `name`, and
 * GRUB removes or escapes quotes and backslashes.
 */
export const splitArguments = (commandLine: string) =>
  commandLine
    .replace(/["'\\]/g, "")
    .split(/\s+/)
    .map((argument) => argument.replace(/^([^=]*)=$/, "$1"))
    .filter(Boolean);

/**
 * Lists the arguments that a list of extra arguments is certain to add. An entry may hold several
 * arguments. `-name` is no argument, but removes the earlier arguments of that name.
 *
 * @see AppendAll in https://github.com/siderolabs/go-procfs/blob/v0.1.2/procfs/cmdline.go
 */
function argumentsAddedBy(entries: readonly string[]): string[] {
  const all = splitArguments(entries.join(" "));
  const names = all.map(argumentNameOf);
  // Talos handles all arguments of one name at the position of the first.
  const isAdded = (name: string) =>
    !name.startsWith("-") && names.indexOf(`-${name}`) < names.indexOf(name);
  return [...new Set(all.filter((argument) => isAdded(argumentNameOf(argument))))];
}

/** Returns what an entry such as `-console` or `-console=tty0` removes. Undefined for others. */
export const removedBy = (argument: string): string | undefined => /^-(.+)/.exec(argument)?.[1];

/**
 * Lists the arguments that a schematic, given as YAML, adds, and then its removals, such as
 * `-console`. The values may be secret.
 */
export function schematicArgumentsOf(schematic: string): string[] {
  const entries = schematicStringsAt(schematic, "customization", "extraKernelArgs");
  const removals = splitArguments(entries.join(" ")).filter(removedBy);
  // After `-name=value`, Talos takes `-name` for one more value.
  const counts = (entry: string) =>
    entry.includes("=") || removals.find((each) => argumentNameOf(each) === entry) === entry;
  return [...argumentsAddedBy(entries), ...new Set(removals.filter(counts))];
}

/** Lists the arguments that a config adds at the installation. An upgrade does not read them. */
export const configArgumentsOf = (config: string) =>
  argumentsAddedBy(stringsIn(readSetting(documentsIn(config), "kernelArguments")));

/**
 * Selects the `wanted` arguments that are not in effect in a command line. A removal is in effect
 * if each argument that it matches, by name or by name and value, is gone or is itself wanted.
 */
export function missingFrom(commandLine: string, wanted: readonly string[]): string[] {
  const present = splitArguments(commandLine);
  const others = present.filter((each) => !wanted.includes(each));
  const removable = [...others, ...others.map(argumentNameOf)];
  return wanted.filter((argument) => {
    const removed = removedBy(argument);
    return removed ? removable.includes(removed) : !present.includes(argument);
  });
}

/**
 * Whether the installer, given this config, builds GRUB's command line itself, without the
 * schematic's arguments. systemd-boot always uses the image's command line.
 *
 * No other setting changes the result of an upgrade. The installer also reads `legacyBIOSSupport`,
 * but needs that only for a new partition table.
 *
 * @see https://github.com/siderolabs/talos/blob/v1.14.1/cmd/installer/cmd/installer/install.go
 */
export function grubIgnoresSchematic(config: string): boolean {
  const documents = documentsIn(config);
  const hasLegacyForm = valueAt(documents.get(""), ...pathOf("install", "legacy").split("."));
  return Boolean(hasLegacyForm) && readSetting(documents, "grubUsesImageArguments") !== true;
}

/**
 * What the installer may put into a command line that it builds itself. A name without a value
 * stands for any value.
 *
 * @see buildInstallerArgs in Talos's internal/app/lifecycle
 * @see DefaultArgs in Talos's pkg/machinery/kernel
 */
const installerArguments = [
  // Copied from the running command line.
  "talos.config siderolink.api talos.events.sink talos.logging.kernel em.events_url net.ifnames",
  "talos.auditd.disabled talos.dashboard.disabled module.sig_enforce",
  // From the metal platform.
  "talos.platform console=tty0 console=ttyS0 console=ttyAMA0",
  // Talos's defaults.
  "init_on_alloc=1 slab_nomerge pti=on consoleblank=0 nvme_core.io_timeout=4294967295",
  "printk.devkmsg=on selinux=1 proc_mem.force_override=never",
].flatMap((line) => line.split(" "));

/** What another platform, or a board's overlay, may add to `installerArguments`. */
const hardwareArguments = ["console", "earlyprintk", "sysctl.kernel.kexec_load_disabled"];

/** Whether an argument that a node has may outlast an upgrade in which `grubIgnoresSchematic`. */
export function mayOutlastUpgrade(
  argument: string,
  image: { readonly platform?: string; readonly overlay?: string },
): boolean {
  const isPlainMetal = image.platform === "metal" && !image.overlay;
  const supplied = [...installerArguments, ...(isPlainMetal ? [] : hardwareArguments)];
  return supplied.includes(argument) || supplied.includes(argumentNameOf(argument));
}

/** The edit that makes GRUB use the schematic's arguments from the next upgrade on. */
export const grubEdit =
  `set ${pathOf("grubUsesImageArguments", "legacy")} to true in a patch, and remove any ` +
  pathOf("kernelArguments", "legacy");

/** The guide with all the steps. */
export const grubGuide = docLink("guides/edit-the-machine-config.md#kernel-arguments-and-grub");
