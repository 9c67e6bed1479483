import { PassThrough } from "node:stream";
import { WriteStream } from "node:tty";
import { expect, onTestFinished, test, vi } from "vitest";
import { filterText, registerSecrets } from "../../../lib/util/redact.ts";
import { forStream, screenStyle } from "../../../lib/util/style.ts";

test.each([
  ["a terminal", true, undefined, "\x1b[32mdone\x1b[39m"],
  ["a terminal with NO_COLOR", true, "1", "done"],
  ["a pipe", false, undefined, "done"],
])("colors in %s", (_, isTTY, NO_COLOR, expected) => {
  vi.stubEnv("FORCE_COLOR", undefined);
  onTestFinished(() => void vi.unstubAllEnvs());
  const getColorDepth = () => WriteStream.prototype.getColorDepth({ TERM: "xterm", NO_COLOR });
  const stream = Object.assign(new PassThrough(), { isTTY, getColorDepth });
  expect(forStream(screenStyle.good("done"), stream as unknown as WriteStream)).toBe(expected);
});

test("the output filter lets every mark through", () => {
  const { gap: _, ...markers } = screenStyle;
  for (const mark of Object.values(markers)) expect(filterText(mark("a"))).toBe(mark("a"));
});

test.each([
  screenStyle.good("+ password: hunter"),
  `${screenStyle.strong("password: hunter")} is wrong`,
  `password: ${screenStyle.danger("hunter")}\n`,
  `"${screenStyle.strong(screenStyle.command("hunter"))}" is wrong`,
])("a mark does not hide a short secret from the filter: %j", (text) => {
  registerSecrets(["hunter"]);
  expect(filterText(text)).not.toContain("hunter");
});
