/** `npm run demo` tells its story, in a pipe and in a terminal. */
import { readFileSync } from "node:fs";
import { stripVTControlCharacters } from "node:util";
import { execa } from "execa";
import { expect, test } from "vitest";
import { play, transcriptOf } from "./play.ts";
import { recordStory } from "./story.ts";

const root = new URL("../../..", import.meta.url);

/** Starts the script that `npm run demo` starts, without the installation of packages. */
function startDemo() {
  const { scripts } = JSON.parse(readFileSync(new URL("package.json", root), "utf8"));
  const script = scripts.demo.replace("node scripts/run.mjs ", "");
  return execa("node", [script], { cwd: root, env: { VITEST: "" } });
}

test("a pipe gets the plan, the halt after one node and the revert, as plain text", async () => {
  const { stdout, stderr } = await startDemo();
  expect(stderr).toBe("");
  expect(stdout).toBe(stripVTControlCharacters(stdout));
  const story = [
    /neither Pulumi nor Talos/,
    /\$ phoebe up --yes\n4 nodes reboot/,
    /c1 +unhealthy.*\n +c2 +not started.*\n +c3 +not started\n +w1 +not started/,
    /halted, because c1 became unhealthy.*\n.*gpu-driver/,
    /talosVersion was v1\.14\.1.*\n +PHOEBE_ALLOW=downgrade\/v1\.14\.2 phoebe up\n/,
    /set talosVersion to v1\.14\.1\.\n\$ PHOEBE_ALLOW=downgrade\/v1\.14\.2 phoebe up --yes\nThe rollout is halted\.\n1 node reboots/,
    /c1 +done.*\n +c2 +unchanged/,
    /npm run lab$/,
  ];
  expect(stdout).toMatch(new RegExp(story.map(({ source }) => source).join("[^]*")));
});

test("a pipe that its reader has closed is no error", async () => {
  const demo = startDemo();
  demo.stdout.destroy();
  expect((await demo).stderr).toBe("");
});

test("a terminal of 100 × 30 shows the progress, and ends with the same text in a minute", async () => {
  const frames = await recordStory();
  const screen: string[] = [];
  const shown = new Set<string>();
  let milliseconds = 0;
  const write = (text: string) => {
    const erased = Number(/^.\[(\d+)F.\[J/.exec(text)?.[1] ?? 0);
    const lines = stripVTControlCharacters(text).split("\n").slice(0, -1);
    screen.splice(screen.length - erased, erased, ...lines);
    for (const line of lines) shown.add(line.trim().replace(/ +/, " "));
    expect(lines.length).toBeLessThan(30);
    expect(lines.filter(({ length }) => length > 100)).toEqual([]);
  };
  await play(frames, write, async (pause) => (milliseconds += pause));

  expect([...shown].join("\n")).toMatch(/c1 draining.*as healthy as before: .*gpu-driver/s);
  expect(screen.join("\n")).toBe(transcriptOf(frames));
  expect(milliseconds).toBeGreaterThan(40_000);
  expect(milliseconds).toBeLessThan(80_000);
});
