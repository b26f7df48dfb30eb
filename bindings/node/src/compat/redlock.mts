/** The interface of redlock 5 for ES modules, whose default export is the class itself. */
export { ExecutionError, Lock, Redlock, Redlock as default, ResourceLockedError } from "./redlock.js";
export type {
  ClientExecutionResult,
  ExecutionResult,
  ExecutionStats,
  RedlockAbortSignal,
  Server,
  Settings,
} from "./redlock.js";
