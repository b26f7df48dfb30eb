// Extensions and releases that outlast a short fault of the servers, as those of the package `redlock` do.
import type { Client } from "../client";
import { hasCode } from "../errors";
import type { Name } from "../options";
import type { Server } from "../servers";
import { clearTimeout, setTimeout, sleep, steadyNow } from "../timers";
import { patienceAfter, type Retries } from "./patience";

/** The time between two attempts, in milliseconds. */
const DELAY = 50;
/** How much of a token an inspection returns. */
const INSPECTED_TOKEN_BYTES = 256;

/** One call of the program, which goes on for as long as too few servers answer. */
export class Call {
  readonly #begun = steadyNow();

  constructor(
    private readonly client: Client,
    private readonly servers: Iterable<Server>,
    private readonly retries: Retries,
    /** How long the lock still lasts. After that, an extension is too late, and a missing key does not prove a release. */
    private readonly remaining: number,
  ) {}

  async repeat<T>(attempt: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        if (!(await this.#wait(error))) {
          throw error;
        }
      }
    }
  }

  /** Awaits a release. The library repeats it by itself, so after a failure this waits until the token is gone. */
  async confirm(release: Promise<void>, name: Name, token: string): Promise<void> {
    try {
      await release;
    } catch (error) {
      while (await this.#wait(error)) {
        const isGone = await this.repeat(() => within(this.#timeLeft(error), this.#isGone(name, token))).catch(() => {
          throw error;
        });
        if (isGone) {
          return;
        }
      }
      throw error;
    }
  }

  async #isGone(name: Name, token: string): Promise<boolean> {
    const { nodes } = await this.client.inspect(name);
    const ours = Buffer.from(token).subarray(0, INSPECTED_TOKEN_BYTES);
    const free = nodes.filter((node) => node.outcome === "DONE" && !ours.equals(Buffer.from(node.token ?? "")));
    return 2 * free.length > nodes.length;
  }

  /** Waits until another attempt is due, or returns false. An attempt without connections would take a whole connect timeout, and
   * hold up `quit()` for as long. A cluster is ready while any master is, so there the last attempt can still take that long. */
  async #wait(error: unknown): Promise<boolean> {
    while (this.#timeLeft(error) > DELAY) {
      await sleep(DELAY);
      const obstacle = await this.client.ready({ timeout: 0 }).catch((reason: unknown) => reason);
      if (!hasCode(obstacle, "NO_QUORUM")) {
        return !hasCode(obstacle, "CLOSED");
      }
    }
    return false;
  }

  #timeLeft(error: unknown): number {
    return this.#begun + Math.min(this.remaining, patienceAfter(error, [...this.servers], this.retries)) - steadyNow();
  }
}

/** Gives false if a check takes too long. An inspection waits for every server that is being connected, even beyond the quorum. */
function within(milliseconds: number, check: Promise<boolean>): Promise<boolean> {
  const { promise, resolve, reject } = Promise.withResolvers<boolean>();
  const timer = setTimeout(() => resolve(false), Math.max(0, milliseconds));
  check.finally(() => clearTimeout(timer)).then(resolve, reject);
  return promise;
}
