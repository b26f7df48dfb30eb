// Forces the results of lock calls, as a test without a server does.
import { Client, testing } from "libredlock";

const client = new Client();
testing.mode = "bypass";
const work = client.using("orders/42", () => testing.lose("orders/42"));
console.log(await work.catch((error) => error.code));

testing.mode = "fail";
console.log(await client.tryLock("orders/42"));
testing.mode = undefined;
