/** Virtual time. Given the same seed, everything happens in the same order. */

/** An action that is scheduled for a virtual time, in seconds. */
export interface Timer {
  readonly at: number;
  /** Undefined once the timer is cancelled. */
  action: (() => void) | undefined;
}

/** Runs timers in order, and lets all promises settle between two of them. */
export class Scheduler {
  /**
   * The virtual time, in seconds since the Unix epoch. It is far from the real time, so that code
   * which wrongly uses `Date.now()` fails its tests.
   */
  now = 1_000_000_000;
  /** The next timer is the last element. */
  readonly #timers: Timer[] = [];
  #randomState: number;

  constructor(seed: number) {
    this.#randomState = Math.imul(seed + 1, 0x9e3779b1);
  }

  /** A pseudo-random number. */
  randomBetween(min: number, max: number): number {
    this.#randomState = (Math.imul(this.#randomState, 1664525) + 1013904223) >>> 0;
    return min + (this.#randomState / 2 ** 32) * (max - min);
  }

  after(seconds: number, action: () => void): Timer {
    const timer = { at: this.now + Math.max(seconds, 0), action };
    const timers = this.#timers;
    let index = timers.length;
    for (; index > 0 && (timers[index - 1] as Timer).at <= timer.at; index--) {
      timers[index] = timers[index - 1] as Timer;
    }
    timers[index] = timer;
    return timer;
  }

  /** Lets time pass while no process is running. */
  advance(seconds: number): void {
    const end = this.now + seconds;
    while ((this.#timers.at(-1)?.at ?? Infinity) <= end) this.#fireNext();
    this.now = end;
  }

  /** Advances time until a promise settles. Returns false if it does not within a virtual day. */
  run(promise: Promise<unknown>): Promise<boolean> {
    const deadline = this.now + 86_400;
    const resolved = Promise.resolve();
    let isSettled = false;

    return new Promise((resolve, reject) => {
      // Calling `nextTick` from a promise callback runs `tick` after all pending promise callbacks.
      // Unlike `setImmediate`, it needs no system call.
      const queueTick = () => process.nextTick(tick);
      const tick = () => {
        if (isSettled) return;
        try {
          if (this.#timers.length === 0 || this.now > deadline) return resolve(false);
          this.#fireNext();
          void resolved.then(queueTick);
        } catch (error) {
          reject(error);
        }
      };
      promise.finally(() => (isSettled = true)).then(() => resolve(true), reject);
      void resolved.then(queueTick);
    });
  }

  #fireNext(): void {
    const { at, action } = this.#timers.pop() as Timer;
    this.now = at;
    action?.();
  }
}

/** A value that follows its target after a delay, as a controller's status does. */
export class Lagging<T> {
  value: T;
  /** When the target was last set. */
  followsSince = 0;
  #target: T;
  #timer: Timer | undefined;
  readonly #scheduler: Scheduler;
  readonly #onChange: () => void;

  constructor(value: T, scheduler: Scheduler, onChange: () => void) {
    this.value = value;
    this.#target = value;
    this.#scheduler = scheduler;
    this.#onChange = onChange;
  }

  /** When the value is going to change. `Infinity` if it is not. */
  get changesAt(): number {
    return this.#target === this.value ? Infinity : (this.#timer?.at ?? Infinity);
  }

  /** Sets the value to `target` after a random delay between `seconds / 2` and `seconds`. */
  follow(target: T, seconds: number): void {
    if (target === this.#target && seconds > 0) return;
    this.#target = target;
    this.followsSince = this.#scheduler.now;
    if (this.#timer) this.#timer.action = undefined;
    if (seconds === 0 || target === this.value) {
      this.value = target;
      return;
    }
    this.#timer = this.#scheduler.after(this.#scheduler.randomBetween(seconds / 2, seconds), () => {
      this.value = target;
      this.#onChange();
    });
  }
}
