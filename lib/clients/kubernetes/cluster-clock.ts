/**
 * The time in the cluster, which gives the age of a timestamp that the cluster has written. This
 * computer's clock cannot do that: if it is ten seconds ahead, a pod that crashes after one second
 * seems to have recovered.
 *
 * The clock is this computer's, corrected by the `Date` header of the API servers' answers. It can
 * jump in both directions, so do not measure a wait with it.
 */
export class ClusterClock {
  readonly #local: { now(): number };
  #offsetSeconds = 0;

  constructor(local: { now(): number }) {
    this.#local = local;
  }

  /** Seconds since the Unix epoch. Until an API server has answered, this computer's time. */
  now(): number {
    return this.#local.now() + this.#offsetSeconds;
  }

  /**
   * Returns a function that corrects the clock by an answer's `Date` header. Call this method
   * before sending the request, and its result when the answer arrives.
   */
  startReading(): (date: string | undefined) => void {
    const sentAt = this.#local.now();
    return (date = "") => {
      // The server wrote the header at some time during the request, and rounded it down to a
      // second. A clock that contradicts that gets the earliest possible time, to overstate no age.
      const seconds = Date.parse(date) / 1000;
      const [least, most] = [seconds - this.#local.now(), seconds + 1 - sentAt];
      if (this.#offsetSeconds < least || this.#offsetSeconds > most) this.#offsetSeconds = least;
    };
  }
}
