/** Reads a schematic from standard input, posts it to Image Factory, and prints its ID. */
import { json } from "node:stream/consumers";
import { httpFetch } from "../clients/net/http.ts";

const input = (await json(process.stdin)) as { imageFactoryUrl: string; text: string };
const url = `${input.imageFactoryUrl}/schematics`;
try {
  const signal = AbortSignal.timeout(60_000);
  const response = await httpFetch(url, { method: "POST", body: input.text, signal });
  if (!response.ok) throw new Error(`${response.status} ${await response.text()}`);
  process.stdout.write(((await response.json()) as { id: string }).id);
} catch (error) {
  const { message, cause } = error as Error;
  process.stderr.write(`${url}: ${cause instanceof Error ? cause.message : message}\n`);
  process.exitCode = 1;
}
