/** The interface of redlock 4 for ES modules. */
import Redlock from "./redlock4.js";

export const { Lock, LockError } = Redlock;
export type Lock = Redlock.Lock;
export type LockError = Redlock.LockError;
export type Options = Redlock.Options;
export type CompatibleRedisClient = Redlock.CompatibleRedisClient;
export default Redlock;
