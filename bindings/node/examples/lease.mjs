// Takes a lease and releases it. The lock is not extended, so the work must end within its TTL.
import { Client } from "libredlock";

const client = new Client();
const lease = await client.lock("orders/42", { ttl: 30_000 });
try {
  console.log("held:", lease.held);
} finally {
  await lease.release().catch((error) => {
    if (error.code !== "NO_QUORUM" && error.code !== "UNKNOWN") throw error;
    console.warn(error.message); // The work was protected, and the library repeats the release.
  });
}
