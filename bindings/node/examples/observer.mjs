// Observes the locks of a client, as you would for metrics.
import { Client } from "libredlock";

const observer = {
  acquired: (name, waited) => console.log(`${name}: waited ${Math.round(waited)} ms`),
  released: (name, held) => console.log(`${name}: held ${Math.round(held)} ms`),
  lost: (name, why) => console.error(name, "lost:", why),
};
const client = new Client({ observer });
await client.using("orders/42", () => console.log("order 42 shipped"));
