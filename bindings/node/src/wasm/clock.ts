// A clock that goes on while the machine sleeps. On Linux, Node.js's monotonic clock stops then, and only the uptime does not.
import { uptime as uptimeSeconds } from "node:os";

/** The uptime is read from a file: again when one of the other clocks has moved by so many milliseconds. */
const REREAD = 10;
/** A smaller gain, in milliseconds, is rounding: without /proc, the uptime has whole seconds. The wall clock covers it. */
const SLEEP_MIN = 1_100;

let slept = 0n;
/** How far the uptime was ahead of the monotonic clock after the last sleep, in milliseconds. */
let ahead = NaN;
let read = { steady: -Infinity, wall: 0 };

/** Nanoseconds. The values of different threads cannot be compared. */
export function boottime(): bigint {
  const [steady, wall] = [performance.now(), Date.now()];
  if (process.platform === "linux" && (steady - read.steady >= REREAD || Math.abs(wall - read.wall) >= REREAD)) {
    read = { steady, wall };
    const up = uptime();
    // If this thread is paused between two readings, that must not look like sleep.
    const gain = up - performance.now() - ahead;
    if (gain >= SLEEP_MIN) {
      slept += BigInt(Math.ceil(gain)) * 1_000_000n;
      ahead += gain;
    } else if (Number.isNaN(ahead)) {
      ahead = up - steady;
    }
  }
  return process.hrtime.bigint() + slept;
}

function uptime(): number {
  try {
    return uptimeSeconds() * 1_000;
  } catch {
    // The permissions of the process forbid it.
    return NaN;
  }
}
