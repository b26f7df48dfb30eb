// The thread of the module. It runs no code of the program, so that locks are extended while that is busy.
import { workerData } from "node:worker_threads";

import { Engine } from "./engine";
import { compile } from "./host";
import { ENDED, type Answer, type Call, type News, type Start } from "./protocol";

const WITHOUT_HANDLE = new Set<Call[2]>(["splitServers", "parseDefaults", "quoteName", "resetMemory", "advanceMemory"]);

const { file, calls, answers, futex } = workerData as Start;
const engines = new Map<number, Engine>();
let compiled: object | undefined;

function tell(news: News): void {
  calls.postMessage(news);
}

function wakeCaller(value: number): void {
  Atomics.store(futex, 0, value);
  Atomics.notify(futex, 0);
}

function remove(client: number): void {
  engines.get(client)?.end();
  engines.delete(client);
}

/** Nothing is released: the program may still work under its locks. */
function giveUp(client: number, error: unknown): void {
  if (engines.has(client)) {
    remove(client);
    tell({ client, broken: String(error) });
  }
}

function perform([client, , name, values]: Call): unknown {
  const needsNoHandle = WITHOUT_HANDLE.has(name);
  if (name === "open" || needsNoHandle) {
    compiled ??= compile(file);
    engines.set(client, new Engine(compiled, (events, at) => tell({ client, events, at }), (error) => giveUp(client, error)));
  }
  const engine = engines.get(client);
  if (engine === undefined) {
    throw new Error("the module has failed");
  }
  if (!needsNoHandle) {
    engine.attend();
  }
  return (engine[name] as (...values: unknown[]) => unknown)(...values);
}

async function answer(call: Call): Promise<void> {
  const [client, , name] = call;
  let result: Answer;
  try {
    result = { value: await perform(call) };
    if (name === "close" || (name === "open" && result.value !== undefined)) {
      remove(client);
    }
  } catch (error) {
    result = { broken: String(error) };
    giveUp(client, error);
  }
  answers.postMessage(result);
  wakeCaller(1 - Atomics.load(futex, 0));
}

process.on("exit", () => wakeCaller(ENDED));
calls.on("message", (list: Call[]) => {
  for (const call of list) {
    const [client, isQuestion] = call;
    try {
      if (isQuestion) {
        void answer(call);
      } else {
        perform(call);
      }
    } catch (error) {
      giveUp(client, error);
    }
  }
});
