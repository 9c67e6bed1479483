/** A model of SOPS with age. It only encodes values, but demands a key of each key group. */
import { readFileSync } from "node:fs";
import { parse, stringify } from "yaml";

const args = process.argv.slice(2);
const read = (path = "") => parse(readFileSync(path, "utf8"));
const { sops, ...content } = read(args.at(-1));

function encode(value: unknown, fields: RegExp, isSecret = false): unknown {
  if (Array.isArray(value)) return value.map((item) => encode(item, fields, isSecret));
  if (typeof value === "object" && value)
    return Object.fromEntries(
      Object.entries(value).map(([key, child]) => [
        key,
        encode(child, fields, isSecret || fields.test(key)),
      ]),
    );
  return isSecret ? `ENC[AES256_GCM,data:${btoa(JSON.stringify(value))},type:str]` : value;
}

function decode(_: unknown, value: unknown): unknown {
  const data = typeof value === "string" && /^ENC\[AES256_GCM,data:(.*),/.exec(value)?.[1];
  return data ? JSON.parse(atob(data)) : value;
}

const hasKeyOf = ({ age }: { age: { recipient: string }[] }) =>
  age.some(({ recipient }) => process.env.SOPS_AGE_KEY?.includes(recipient));

if (args.includes("--encrypt")) {
  const [rule] = read(args[args.indexOf("--config") + 1]).creation_rules;
  const groups = rule.key_groups.map(({ age }: { age: string[] }) => ({
    age: age.map((recipient) => ({ recipient })),
  }));
  const metadata = { ...(groups.length > 1 ? { key_groups: groups } : groups[0]), mac: "ENC[]" };
  const encoded = encode(content, new RegExp(rule.encrypted_regex)) as object;
  console.log(stringify({ ...encoded, sops: metadata }));
} else if (args[0] === "--decrypt" && (sops.key_groups ?? [sops]).every(hasKeyOf)) {
  console.log(stringify(content, decode));
} else {
  console.error("Failed to get the data key required to decrypt the SOPS file.");
  process.exitCode = 128;
}
