import { expect, test } from "vitest";
import { renderTerminal } from "../../../scripts/terminal-svg.ts";

test("a wrapped line of the README's recording appears in one keyframe", () => {
  const svg = renderTerminal("title", [{ text: "x".repeat(150), seconds: 0 }]);
  expect(svg).toContain("@keyframes cover{0.00%{transform:translateY(38px)}}");
});
