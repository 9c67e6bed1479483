/**
 * The entries of `phoebe:healthChecks`. They have the shape and the meaning of tuppr's, so that its
 * users can paste theirs.
 *
 * @see https://github.com/home-operations/tuppr/blob/main/internal/healthcheck/checker.go
 */
import { z } from "zod";
import { CelError, compilePredicate } from "../util/cel.ts";
import { ConfigError, type Problem } from "../util/config-error.ts";
import { durationPattern, parseDuration } from "../util/duration.ts";
import { dnsLabel } from "../util/strings.ts";

const matching = (pattern: RegExp, error: string) => z.string({ error }).regex(pattern, { error });
const labelKey = () => matching(/^([a-z\d.-]+\/)?[\w.-]+$/, "expected the key of a label");
const labelValue = () => matching(/^[\w.-]*$/, "expected the value of a label, as a string");

const requirement = z
  .strictObject({
    key: labelKey().describe("The label's key."),
    operator: z
      .enum(["In", "NotIn", "Exists", "DoesNotExist"], {
        error: "expected In, NotIn, Exists or DoesNotExist",
      })
      .describe("How the label is compared."),
    values: z.array(labelValue()).optional().describe("The values for `In` and `NotIn`."),
  })
  .refine(({ operator, values = [] }) => operator.endsWith("In") === values.length > 0, {
    error: "In and NotIn need values, and the other operators take none",
  });

/** One entry of `phoebe:healthChecks`. */
export const healthCheckSchema = z
  .strictObject(
    {
      apiVersion: matching(
        /^([a-z\d][a-z\d.-]*\/)?v[a-z\d]+$/,
        "expected an API version such as apps/v1",
      ).describe("The objects' API version, such as `apps/v1`."),
      kind: matching(/^[A-Z]\w*$/, "expected a kind such as Deployment")
        // A preview prints the result, so a pull request could read a Secret bit by bit.
        .refine((kind) => kind !== "Secret", { error: "a check cannot read Secrets" })
        .describe("The objects' kind, such as `Deployment`. It cannot be `Secret`."),
      name: matching(/^\w[^/\s]*$/, "expected the name of an object")
        .optional()
        .describe("Limits the check to one object, which must exist."),
      namespace: matching(dnsLabel, "expected the name of a namespace")
        .optional()
        .describe("Limits the check to one namespace."),
      labelSelector: z
        .strictObject({
          matchLabels: z
            .record(labelKey(), labelValue())
            .optional()
            .describe("The labels that an object must have."),
          matchExpressions: z
            .array(requirement)
            .optional()
            .describe("Expressions that an object's labels must match."),
        })
        .optional()
        .describe("Limits the check to objects with these labels. At least one must exist."),
      expr: matching(/\S/, "expected a CEL expression").describe(
        "A CEL expression that must be true for each object. It can use `object` and `status`.",
      ),
      timeout: matching(durationPattern, "expected a duration such as 30m or 1h30m")
        .optional()
        .describe(
          "How long to wait, such as `30m`. All checks share the longest of their timeouts, " +
            "and get at least ten minutes.",
        ),
      description: z
        .string()
        .optional()
        .describe(
          "A description for messages. If it includes a storage driver's name, phoebe counts " +
            "that driver as checked.",
        ),
    },
    { error: "expected a mapping with apiVersion, kind and expr" },
  )
  .refine(({ name, labelSelector }) => !(name && labelSelector), {
    error: "name and labelSelector exclude each other",
  });

/** A condition on Kubernetes objects that must hold before a node is drained. */
export type HealthCheck = z.output<typeof healthCheckSchema>;

/** @throws {CelError} If the check's expression is invalid. */
export const compileCheck = ({ expr }: HealthCheck) => compilePredicate(expr, ["object", "status"]);

/** @throws {ConfigError} Lists the expressions that do not compile. */
export async function assertChecksCompile(checks: readonly HealthCheck[]): Promise<void> {
  const problems: Problem[] = [];
  for (const [index, check] of checks.entries()) {
    await compileCheck(check).catch((error) => {
      if (!(error instanceof CelError)) throw error;
      const detail = `is not a valid CEL condition: ${error.message}`;
      problems.push({ path: `healthChecks[${index}].expr`, detail });
    });
  }
  if (problems.length > 0) throw new ConfigError("configuration", problems);
}

/** How many seconds to wait for all checks to pass together. It is 0 without checks. */
export function timeoutSecondsOf(checks: readonly HealthCheck[]): number {
  const secondsOf = ({ timeout = "" }: HealthCheck) => parseDuration(timeout) ?? 0;
  return checks.length > 0 ? Math.max(600, ...checks.map(secondsOf)) : 0;
}
