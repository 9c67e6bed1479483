import { httpFetch } from "../clients/net/http.ts";
import { UserError } from "../util/errors.ts";
import { toStored } from "../util/stored.ts";
import type { SchematicRequest, StepHost } from "./protocol.ts";
import { schematicResultFormat } from "./stored.ts";

const timeoutMs = 60_000;

/**
 * Posts a schematic to Image Factory.
 *
 * @throws {UserError} If Image Factory is unreachable, or rejects it.
 */
export async function runSchematicStep(
  { imageFactoryUrl, text }: SchematicRequest,
  host: StepHost,
): Promise<object> {
  const url = `${imageFactoryUrl}/schematics`;
  const signal = AbortSignal.any([host.signal, AbortSignal.timeout(timeoutMs)]);
  try {
    const response = await httpFetch(url, { method: "POST", body: text, signal });
    if (!response.ok) throw new Error(`${response.status} ${await response.text()}`);
    const answer = schematicResultFormat.schema.safeParse(await response.json());
    if (!answer.success) throw new Error("the answer has no schematic ID");
    return toStored(schematicResultFormat, answer.data);
  } catch (error) {
    const { message, cause } = error as Error;
    throw new UserError(`${url}: ${cause instanceof Error ? cause.message : message}`);
  }
}
