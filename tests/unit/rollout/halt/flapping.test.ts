import { describe, expect, test } from "vitest";
import { findRegressions, findWorsened } from "../../../../lib/rollout/halt/regressions.ts";
import { refreshBaseline } from "../../../../lib/rollout/halt/take-baseline.ts";
import {
  type App,
  ago,
  baselineOf,
  exited,
  type Kind,
  type PodState,
  readingOf,
} from "../health/apps.ts";

const readyFor = (seconds: number, runningSeconds = 86_400): PodState => ({
  since: ago(seconds),
  container: { state: { running: { startedAt: ago(runningSeconds) } } },
});
const [steady, flapping] = [readyFor(80_000), readyFor(30)];
const threeApps = (pods: PodState[], kind: Kind = "Deployment"): App[] =>
  ["mail", "wiki", "chat"].map((name) => ({ kind, name, pods }));
const allFlapping = readingOf(...threeApps([flapping]));

test.each([
  ["were flapping", flapping],
  ["were flapping as other pods on another node", { ...flapping, id: 7, on: "w2" }],
  ["had lost their readiness twenty minutes earlier", readyFor(1200)],
  ["had only just started", readyFor(40, 50)],
])("apps that flap after an upgrade only get a warning if they %s", (_, before) => {
  const baseline = baselineOf(...threeApps([before]));
  expect(findRegressions(baseline, allFlapping)).toEqual([]);
  expect(findWorsened(baseline, allFlapping).map(({ message }) => message)).toEqual(
    Array(3).fill(expect.stringContaining("may have done so before")),
  );
});

test.each([
  ["had been Ready for an hour", readyFor(3600)],
  ["had been Ready since their start five minutes earlier", readyFor(290, 300)],
])("apps that flap after an upgrade are regressions if they %s", (_, before) => {
  expect(findRegressions(baselineOf(...threeApps([before])), allFlapping)).toHaveLength(3);
});

test("flapping that begins during the rollout never becomes part of the baseline", () => {
  const between = readingOf(...threeApps([readyFor(200)]));
  const baseline = refreshBaseline(baselineOf(...threeApps([steady])), between);
  expect(findRegressions(baseline, allFlapping)).toHaveLength(3);
});

test("an app that has always flapped on another node does not hide new flapping", () => {
  const old = { pods: [{ ...flapping, on: "w2" }] };
  const after = readingOf(old, ...threeApps([flapping]));
  expect(findRegressions(baselineOf(old, ...threeApps([steady])), after)).toHaveLength(3);
});

test("a DaemonSet's unsteady pod does not excuse its pod on another node", () => {
  const withPod = (pod: PodState) => threeApps([pod, { ...readyFor(600), on: "w2" }], "DaemonSet");
  const after = readingOf(...withPod(flapping));
  expect(findRegressions(baselineOf(...withPod(steady)), after)).toHaveLength(3);
});

describe("after the upgrade of w1", () => {
  const onW2 = (pod: PodState) => ({ ...pod, on: "w2" });
  const [steadyOnW2, flappingOnW2] = [onW2(steady), onW2(flapping)];
  const apps = (count: number, pod: PodState) =>
    Array.from({ length: count }, (_, index) => ({ name: `${pod.on}-${index}`, pods: [pod] }));
  const regressionsOf = (...after: App[]) => {
    const before = after.map((app) => ({
      ...app,
      pods: app.pods.map(({ on }) => ({ ...steady, on })),
    }));
    return findRegressions(baselineOf(...before), readingOf(...after));
  };

  test.each([
    [2, 0, 0],
    [4, 1, 0],
    [5, 1, 5],
  ])(
    "%i apps that flap on w1, and %i on w2, are %i regressions",
    (onUpgraded, elsewhere, count) => {
      const after = [
        ...apps(onUpgraded, { ...flapping, on: "w1" }),
        ...apps(elsewhere, flappingOnW2),
      ];
      expect(regressionsOf(...after)).toHaveLength(count);
    },
  );

  test.each([
    ["twice on w1, and is steady twice on w2", true, [flapping, flapping, steadyOnW2, steadyOnW2]],
    ["only once on w1", false, [flapping, steadyOnW2, steadyOnW2]],
    ["beside only one pod on w2", false, [flapping, flapping, steadyOnW2]],
    ["on w2 too", false, [flapping, flapping, steadyOnW2, flappingOnW2]],
  ])("one app that flaps %s is a regression: %s", (_, expected, pods) => {
    const message = expect.stringContaining("keeps losing its readiness on w1");
    expect(regressionsOf({ pods })).toMatchObject(
      expected ? [{ message, firstAdvice: "go back" }] : [],
    );
  });

  const notReady = { ...flapping, ready: false };
  test.each([
    ["take turns to lose their readiness", 0, [flapping, notReady]],
    ["are both down", 1, [notReady, notReady]],
    ["include one that has crashed", 1, [flapping, { ...notReady, ...exited("Error", 10, 300) }]],
    ["include one that stays down", 1, [flapping, { ...readyFor(200), ready: false }]],
  ])("unsteady pods that %s are %i regressions", (_, count, pods) => {
    const baseline = baselineOf({ pods: [flapping, flapping] });
    expect(findRegressions(baseline, readingOf({ pods }))).toHaveLength(count);
  });
});
