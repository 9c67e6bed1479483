import * as pulumi from "@pulumi/pulumi";
import { expect, test } from "vitest";
import { markPrivateTexts } from "../../../components/private-texts.ts";
import { hasWordsFrom } from "../../../lib/config/secrets/repository-texts.ts";

test("only a text that the working tree lacks is secret, whether or not the rest is committed", async () => {
  const repository = { isCommitted: () => false, isInWorkingTree: hasWordsFrom(() => "a: draft") };
  const { list, count } = markPrivateTexts({ list: ["draft", "ignored"], count: 1 }, repository);
  expect([list[0], count]).toEqual(["draft", 1]);
  expect(await pulumi.isSecret(pulumi.output(list[1]))).toBe(true);
});
