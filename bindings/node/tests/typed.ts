// What a program in TypeScript may write. package.test.mjs compiles it as bundlers do.
import { Client, LockError, type Lease, type LockOptions } from "libredlock";
import Redlock, { ExecutionError, type Lock } from "libredlock/compat/redlock";
import Redlock4 from "libredlock/compat/redlock4";

export class Orders {
  readonly #client = new Client(process.env["REDIS_URL"]);

  async ship(order: string, options?: LockOptions): Promise<number> {
    const lease: Lease | undefined = await this.#client.tryLock([order, "all"], { signal: AbortSignal.timeout(5_000) });
    // @ts-expect-error -- A misspelt option.
    await this.#client.lock(order, { tll: 5_000 }).catch((error: unknown) => error instanceof LockError && error.nodes);
    await lease?.release();
    return this.#client.using(order, options, (signal, { fence }) => (signal.aborted ? 0 : fence));
  }
}

export const report: Promise<number | undefined> = new Client().once("report", { every: 3_600_000, resume: true }, () => 1);
// @ts-expect-error -- The interval is missing.
void new Client().once("report", {}, () => 1);

const redlock = new Redlock(["redis://a"], { retryCount: 0 });
export const lock: Promise<Lock> = redlock.using(["a"], 5_000, async (signal) => {
  if (signal.error instanceof ExecutionError) throw signal.error;
  return redlock.acquire(["b"], 5_000);
});

export const lock4: Promise<Redlock4.Lock> = new Redlock4(["redis://a"]).lock("a", 5_000, (error, lock) => {
  if (!(error instanceof Redlock4.LockError)) void lock?.unlock();
});

export const withCast = (client: unknown): Redlock4 => new Redlock4([client as Redlock4.CompatibleRedisClient]);
