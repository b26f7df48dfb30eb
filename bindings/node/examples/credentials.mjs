// Logs in with a password that expires, such as a token of AWS IAM or Microsoft Entra ID.
import { Client } from "libredlock";

async function fetchToken() {
  return "a token from your identity service";
}

const client = new Client({
  credentialsProvider: async () => ({ username: "default", password: await fetchToken(), expiresAt: Date.now() + 15 * 60_000 }),
});
await client.using("orders/42", () => console.log("logged in with a token"));
