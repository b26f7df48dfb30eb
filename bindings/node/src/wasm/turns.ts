import { boottime } from "./clock";

/** Timers may stop while the machine sleeps. Afterwards the module runs within this many milliseconds. */
const NAP_MAX = 250;
/** How old the last look at the sockets may be when the module judges a timeout, in nanoseconds. */
const FRESH = 1_000_000n;

/** Runs the module when it has work. A turn is an "immediate": libuv runs those just after it has read all sockets. */
export class Turns {
  #immediate: NodeJS.Immediate | undefined;
  #timer: NodeJS.Timeout | undefined;
  #timerAt = Infinity;
  /** A time before the next look of libuv at the sockets, and one before its last. */
  #beforeNext = 0n;
  #beforeLast = 0n;
  /** Doubles with each turn that was too late, so that timers also run in a thread that is always busy. */
  #tolerance = FRESH;
  #wasLate = false;
  #isStopped = false;

  /** @param turn returns the milliseconds until the next one; negative: none is due. */
  constructor(readonly turn: () => number) {}

  soon(): void {
    if (!this.#isStopped) {
      this.#immediate ??= setImmediate(() => this.#run());
    }
  }

  /** Whether what had arrived by this time has been read. After a pause of the process, replies lie in the kernel. */
  hasReadUntil(time: bigint): boolean {
    // After the last turn, only a close runs the module. It reads before each call, and needs timers to connect again.
    if (this.#isStopped || time - this.#beforeLast <= this.#tolerance) {
      return true;
    }
    this.#wasLate = true;
    this.soon();
    return false;
  }

  stop(): void {
    this.#isStopped = true;
    clearImmediate(this.#immediate);
    clearTimeout(this.#timer);
  }

  #run(): void {
    this.#immediate = undefined;
    this.#beforeLast = this.#beforeNext;
    const wait = this.turn();
    this.#tolerance = this.#wasLate ? 2n * this.#tolerance : FRESH;
    this.#wasLate = false;
    if (wait === 0) {
      this.soon();
    } else if (wait > 0 && !this.#isStopped) {
      this.#wakeAfter(Math.min(wait, NAP_MAX));
    }
    this.#beforeNext = boottime();
  }

  #wakeAfter(wait: number): void {
    const at = performance.now() + wait;
    if (at < this.#timerAt) {
      clearTimeout(this.#timer);
      this.#timerAt = at;
      this.#timer = setTimeout(() => {
        this.#timerAt = Infinity;
        this.#beforeNext = boottime();
        this.soon();
      }, wait);
    }
  }
}
