import { httpFetch } from "../clients/net/http.ts";
import { UserError } from "../util/errors.ts";
import type { SchematicRequest, SchematicResult, StepHost } from "./protocol.ts";

const timeoutMs = 60_000;

/**
 * Posts a schematic to Image Factory.
 *
 * @throws {UserError} If Image Factory is unreachable, or rejects it.
 */
export async function runSchematicStep(
  { imageFactoryUrl, text }: SchematicRequest,
  host: StepHost,
): Promise<SchematicResult> {
  const url = `${imageFactoryUrl}/schematics`;
  const signal = AbortSignal.any([host.signal, AbortSignal.timeout(timeoutMs)]);
  try {
    const response = await httpFetch(url, { method: "POST", body: text, signal });
    if (!response.ok) throw new Error(`${response.status} ${await response.text()}`);
    const { id } = (await response.json()) as SchematicResult;
    return { id };
  } catch (error) {
    const { message, cause } = error as Error;
    throw new UserError(`${url}: ${cause instanceof Error ? cause.message : message}`);
  }
}
