/** A worker can report any config, and an import believes it only about that worker. */

import { expect, test } from "vitest";
import { SecretExtractor } from "../../../../lib/setup/import/secrets.ts";

test("a worker cannot claim the reference that another node's secret will get", () => {
  const extractor = new SecretExtractor("home", [], new Map());
  const extract = (values: object) =>
    extractor.extract(new Map([["", { secret: values }]]), new Map()).get("");
  extract({ token: "first", "token-3": "password=claimed" });
  const claimed = [...extractor.values];
  extract({ token: "the control plane's" });
  expect(claimed).toHaveLength(2);
  expect([...extractor.values].slice(0, 2)).toEqual(claimed);
});
