import { expect, test } from "vitest";
import { renderTerminal } from "../../../scripts/terminal-svg.ts";

const svg = renderTerminal("title", [
  { lines: ["$ a <b", "first"], seconds: 3 },
  { lines: ["$ a <b", "second"], seconds: 1 },
]);

test("the README's recording shows each frame for its share of the time", () => {
  expect(svg).toContain("0.00%{transform:translateY(0px)}75.00%{transform:translateY(-855px)}");
});

test("a line that several frames have is stored once, as valid XML", () => {
  expect(svg.match(/\$ a &lt;b/g)).toHaveLength(1);
  expect(svg.match(/href="#l0"/g)).toHaveLength(2);
});

test("a color lasts until it is reset, also on the next line", () => {
  const colored = renderTerminal("title", [{ lines: ["\x1b[1;31ma", "b\x1b[0m c"], seconds: 1 }]);
  expect(colored).toContain('<tspan fill="#ff7b72" font-weight="bold">b</tspan> c</text>');
});
