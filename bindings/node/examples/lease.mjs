// Takes a lease and releases it. The lock is extended until then, so release it on every path.
import { Client } from "libredlock";

const client = new Client();
const lease = await client.lock("orders/42");
try {
  console.log("held:", lease.held);
} finally {
  await lease.release().catch((error) => {
    if (error.code !== "NO_QUORUM" && error.code !== "UNKNOWN") throw error;
    console.warn(error.message); // The work was protected, and the library repeats the release.
  });
}
