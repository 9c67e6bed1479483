/** Shows the live rows of a command that changes nodes in its own process, such as `reboot`. */
import { systemClock } from "../lib/clients/system.ts";
import type { AskConsent } from "../lib/operations/wipe.ts";
import { formatRows } from "../lib/rollout/progress/rows.ts";
import type { Display } from "../lib/rollout/progress/run.ts";
import { screenStyle } from "../lib/util/style.ts";
import { refreshIntervalMs, Screen } from "./screen.ts";

/** The rows of one command. */
interface Rows {
  /** For `withProgress`. Undefined without a terminal, so that the log's lines are printed. */
  readonly display: Display | undefined;
  /** Wraps a question, so that the rows are hidden until it is answered. */
  hiddenDuring(ask: AskConsent): AskConsent;
}

/** Creates the rows. Nothing is drawn until `withProgress` starts the display. */
export function createRows(): Rows {
  const screen = new Screen();
  let isHidden = false;
  let timer: NodeJS.Timeout | undefined;
  const display: Display = {
    start(read) {
      const draw = () =>
        screen.draw(isHidden ? [] : formatRows(read(), systemClock.now(), screenStyle));
      timer = setInterval(draw, refreshIntervalMs);
    },
    print: (text) => screen.print([text]),
    stop() {
      clearInterval(timer);
      screen.draw([]);
    },
  };
  return {
    display: screen.isLive ? display : undefined,
    hiddenDuring: (ask) => async (plan) => {
      isHidden = true;
      screen.draw([]);
      await ask(plan);
      isHidden = false;
    },
  };
}
