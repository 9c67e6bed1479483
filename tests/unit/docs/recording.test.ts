import { expect, test } from "vitest";
import { renderTerminal } from "../../../scripts/terminal-svg.ts";

test("a wrapped line of the README's recording appears in one keyframe", () => {
  const svg = renderTerminal("title", [{ text: "x".repeat(150), seconds: 0 }]);
  expect(svg).toContain("@keyframes cover{0.00%{transform:translateY(38px)}}");
});

test("the recording's first frame is a full screen", () => {
  const lines = Array.from({ length: 40 }, (_, seconds) => ({ text: "x", seconds }));
  expect(renderTerminal("title", lines)).toContain("cover{0.00%{transform:translateY(532px)}");
});
