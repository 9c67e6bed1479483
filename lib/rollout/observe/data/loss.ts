/** Data that a command would destroy, and how it is shown. */

/** Data without a copy. A command may destroy such data only if the user has named it. */
export interface DataLoss {
  readonly hostname: string;
  /** Unique on its node: a path, or the name of a volume or partition. */
  readonly name: string;
  /** What it is, and why it is lost. Empty for files that nothing is known about. */
  readonly description: string;
  readonly bytes?: number;
}

/** The name by which `--erase-data` consents to a loss, such as `w1:/var/openebs`. */
export const consentNameOf = ({ hostname, name }: DataLoss) => `${hostname}:${name}`;

/** Returns a loss's size and description in parentheses, after a space. Empty if it has neither. */
export function detailsOf({ bytes, description }: DataLoss): string {
  const details = [bytes !== undefined && formatBytes(bytes), description].filter(Boolean);
  return details.length > 0 ? ` (${details.join(", ")})` : "";
}

/** Formats a size in decimal units, as talosctl does. */
function formatBytes(bytes: number): string {
  const units = ["B", "kB", "MB", "GB", "TB"];
  const power = Math.min(Math.floor(Math.log10(Math.max(bytes, 1)) / 3), units.length - 1);
  return `${Number((bytes / 1000 ** power).toPrecision(3))} ${units[power]}`;
}
