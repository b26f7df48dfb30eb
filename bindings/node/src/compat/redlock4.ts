/** The interface of the package `redlock` 4: callbacks, and locks that an extension changes. */
import { EventEmitter } from "node:events";

import Redlock5, { ExecutionError, Lock as Lock5, ResourceLockedError, type Server, type Settings } from "./redlock";

type Callback<T> = (error: unknown, value?: T) => void;

/** A lock was not acquired, extended or released. `cause` is the error of libredlock. */
class LockError extends Error {
  override readonly name = "LockError";
}

/** A lock that is held until `expiration`, or until `unlock`. */
class Lock {
  constructor(
    readonly redlock: Redlock,
    readonly resource: string | string[],
    public value: string,
    public expiration: number,
  ) {}

  unlock(callback?: Callback<void>): Promise<void> {
    return this.redlock.unlock(this, callback);
  }

  extend(ttl: number, callback?: Callback<Lock>): Promise<Lock> {
    return this.redlock.extend(this, ttl, callback);
  }
}

class Redlock extends EventEmitter {
  static readonly Lock = Lock;
  static readonly LockError = LockError;
  readonly #redlock: Redlock5;
  readonly #locks = new WeakMap<Lock, Lock5>();

  constructor(clients: Iterable<Server>, options?: Partial<Settings>) {
    super();
    this.#redlock = new Redlock5(clients, options);
    this.#redlock.on("error", (error) => error instanceof ResourceLockedError || this.emit("clientError", error));
  }

  lock(resource: string | string[], ttl: number, callback?: Callback<Lock>): Promise<Lock> {
    return this.lockWithOptions(resource, ttl, {}, callback);
  }

  lockWithOptions(resource: string | string[], ttl: number, options: Partial<Settings>, callback?: Callback<Lock>): Promise<Lock> {
    return answer(callback, async () => {
      const held = await this.#redlock.lock(resource, timeOf(ttl), options);
      return this.#keep(new Lock(this, held.resources, held.value, held.expiration), held);
    });
  }

  unlock(lock: Lock, callback?: Callback<void>): Promise<void> {
    const held = this.#find(lock);
    lock.expiration = 0;
    return answer(callback, async () => {
      // Version 4 does not apply its retries to a release.
      await this.#redlock.release(held, { retryCount: 0 });
    });
  }

  /** Other names of the same methods. */
  readonly acquire = this.lock.bind(this);
  readonly acquireWithOptions = this.lockWithOptions.bind(this);
  readonly release = this.unlock.bind(this);

  extend(lock: Lock, ttl: number, callback?: Callback<Lock>): Promise<Lock> {
    return answer(callback, async () => {
      const held = await this.#find(lock).extend(timeOf(ttl));
      lock.expiration = held.expiration;
      return this.#keep(lock, held);
    });
  }

  quit(callback?: Callback<void>): Promise<void> {
    return answer(callback, () => this.#redlock.quit());
  }

  #keep(lock: Lock, held: Lock5): Lock {
    this.#locks.set(lock, held);
    return lock;
  }

  /** A program may have made the lock from the value of one that another process holds. */
  #find(lock: Lock): Lock5 {
    return this.#locks.get(lock) ?? new Lock5(this.#redlock, [lock.resource].flat(), lock.value, [], lock.expiration);
  }
}

/** Version 4 hands the time to the server unchecked, so the text of an environment variable works too. */
function timeOf(ttl: number | string): number {
  return typeof ttl === "string" ? Number(ttl) : ttl;
}

/** Answers with a promise, and with the callback if there is one. */
function answer<T>(callback: Callback<T> | undefined, work: () => Promise<T>): Promise<T> {
  const done = work().catch((error: unknown) => {
    throw error instanceof ExecutionError ? new LockError(error.message, { cause: error.cause }) : error;
  });
  if (callback !== undefined) {
    done.then((value) => callback(null, value), callback);
  }
  return done;
}

// eslint-disable-next-line @typescript-eslint/no-namespace -- The types of @types/redlock 4.
namespace Redlock {
  export type Lock = InstanceType<typeof Redlock.Lock>;
  export type LockError = InstanceType<typeof Redlock.LockError>;
  export type Options = Partial<Settings>;
  export type CompatibleRedisClient = Exclude<Server, string>;
}

export = Redlock;
