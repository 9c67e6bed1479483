import * as pulumi from "@pulumi/pulumi";
import { type RecordKind, stampOf } from "../lib/operations/team/state.ts";
import { toStored } from "../lib/util/stored.ts";

/**
 * Keeps a record in Pulumi's state, as plain inputs. Pulumi stores it once `dependsOn` has
 * succeeded, and keeps the previous record if the run ends before that. An output says when that was,
 * because Pulumi's own `modified` does not follow a component's inputs.
 */
export class RunRecord<T extends object> extends pulumi.ComponentResource {
  /** @param record - If it has `storedAt`, it keeps that time. */
  constructor(
    name: string,
    kind: RecordKind<T>,
    record: T & { readonly storedAt?: number },
    opts: pulumi.ComponentResourceOptions,
  ) {
    const inputs = toStored(kind.format, record);
    // A stack stops needing a record if it no longer follows another, so it is never protected.
    super(kind.type, name, inputs, { ...opts, protect: false });
    // The URN is known once Pulumi has stored the record.
    const stamp = this.urn.apply(() => stampOf(inputs, record.storedAt ?? Date.now() / 1000));
    this.registerOutputs(kind.isTimed ? { stamp } : {});
  }
}
