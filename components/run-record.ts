import * as pulumi from "@pulumi/pulumi";
import type { RecordKind } from "../lib/operations/team/state.ts";
import { toStored } from "../lib/util/stored.ts";

/**
 * Keeps a record in Pulumi's state, as plain inputs. Pulumi stores it once `dependsOn` has
 * succeeded, and keeps the previous record if the run ends before that.
 */
export class RunRecord<T extends object> extends pulumi.ComponentResource {
  constructor(name: string, kind: RecordKind<T>, record: T, opts: pulumi.ComponentResourceOptions) {
    // A stack stops needing a record if it no longer follows another, so it is never protected.
    super(kind.type, name, toStored(kind.format, record), {
      ...opts,
      protect: false,
    });
    this.registerOutputs();
  }
}
