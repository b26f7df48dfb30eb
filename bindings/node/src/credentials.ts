// Passwords that expire. The library decides when it needs new ones, and this file asks the program for them.
import { types } from "node:util";

import { ALL_NODES, NO_LIMIT } from "./constants";
import { messageOf, warn } from "./log";
import type { Login } from "./native";
import { clearTimeout, setTimeout, wallNow } from "./timers";

/** A login for the servers. */
export interface Credentials {
  /** The ACL user. Default: the one from the URL or the options. */
  username?: string | undefined;
  /** The password or access token. */
  password: string;
  /** When the password expires, as a `Date`, a `Temporal.Instant` or in milliseconds since 1970. `Infinity` means never. Without it,
   * the expiry is read from the password if that is a JWT. Otherwise a provider is asked again every five minutes. */
  expiresAt?: Date | { readonly epochMilliseconds: number } | number | undefined;
}

interface NodeRedisLogin {
  username?: string | undefined;
  password?: string | undefined;
}

/** A function that returns the current credentials, or a `credentialsProvider` of node-redis. */
export type CredentialsProvider =
  | (() => Credentials | PromiseLike<Credentials>)
  | { type: "async-credentials-provider"; credentials: () => PromiseLike<NodeRedisLogin> }
  | {
      type: "streaming-credentials-provider";
      subscribe: (listener: { onNext: () => void; onError: () => void }) => PromiseLike<[NodeRedisLogin, { dispose: () => void }]>;
    };

/** One provider for all nodes, or a list with an entry for each node. */
export type Providers = CredentialsProvider | (CredentialsProvider | undefined)[];

/** The lifetimes that have a special meaning for the library. */
const [UNKNOWN, FOR_EVER] = [0, NO_LIMIT];
/** A provider that has not answered after so many milliseconds counts as failed, so that it is asked again. */
const PATIENCE = 60_000;
/** Milliseconds since 1970 have been larger than this since 1973, and seconds will be smaller until the year 5138. */
const SECONDS_MAX = 1e11;

export function isProvider(value: unknown): value is CredentialsProvider {
  const type = (value as { type?: unknown } | null | undefined)?.type;
  return typeof value === "function" || type === "async-credentials-provider" || type === "streaming-credentials-provider";
}

/** Checks credentials and converts them for the library. No message contains the password. */
export function loginOf(credentials: unknown): Login {
  const { username, password, expiresAt } = Object(credentials) as Record<string, unknown>;
  if (!isText(password) || !(username === undefined || username === null || isText(username))) {
    throw new TypeError("credentials are an object such as { username, password }, whose values are strings without NUL characters");
  }
  return [username || undefined, password, lifetimeOf(expiresAt)];
}

function isText(value: unknown): value is string {
  return typeof value === "string" && !value.includes("\0");
}

function lifetimeOf(expiresAt: unknown): number {
  if (expiresAt === undefined || expiresAt === null) {
    return UNKNOWN;
  }
  const time = types.isDate(expiresAt) ? expiresAt.getTime() : ((expiresAt as { epochMilliseconds?: unknown }).epochMilliseconds ?? expiresAt);
  if (typeof time !== "number" || !(time >= SECONDS_MAX)) {
    throw new TypeError("expiresAt is a Date, a Temporal.Instant, or a number of milliseconds (not seconds) since 1970");
  }
  return time > Number.MAX_SAFE_INTEGER ? FOR_EVER : Math.max(1, Math.floor(time - wallNow()));
}

async function ask(provider: CredentialsProvider | undefined): Promise<Login> {
  if (typeof provider === "function") {
    return loginOf(await provider());
  }
  let login: NodeRedisLogin | undefined;
  if (provider?.type === "async-credentials-provider") {
    login = await provider.credentials();
  } else if (provider !== undefined) {
    // A subscription begins with the current credentials. A lasting one would keep the provider's timers, and thus the process, alive.
    const ignore = (): void => undefined;
    const [current, subscription] = await provider.subscribe({ onNext: ignore, onError: ignore });
    subscription.dispose();
    login = current;
  }
  // Without a password, the login from the URL or the options stays in use.
  return login?.password ? loginOf(login) : [undefined, undefined, provider === undefined ? FOR_EVER : UNKNOWN];
}

/** The handle whose requests are answered. */
interface Asker {
  setCredentials(node: number, login: Login): void;
  failCredentials(node: number, reason: string): void;
}

interface Source {
  node: number;
  provider: CredentialsProvider | undefined;
  isAsked: boolean;
  /** What the provider threw, until it succeeds again. */
  failure: { cause: unknown } | undefined;
}

/** Answers the library's requests for credentials. */
export class Renewal {
  readonly #sources: Source[];

  constructor(
    readonly asker: Asker,
    providers: Providers,
  ) {
    const byNode = Array.isArray(providers) ? [...providers.entries()] : [[ALL_NODES, providers] as const];
    this.#sources = byNode.map(([node, provider]) => ({ node, provider, isAsked: false, failure: undefined }));
  }

  /** The latest error of a provider that has not recovered, as the options of an error that it has probably caused. */
  get failure(): ErrorOptions | undefined {
    return this.#sources.find(({ failure }) => failure !== undefined)?.failure;
  }

  /** @param wanted has a bit for each node that wants credentials. */
  answer(wanted: number): void {
    for (const source of this.#sources) {
      if (!source.isAsked && (source.node === ALL_NODES ? wanted : wanted & (1 << source.node)) !== 0) {
        void this.#renew(source);
      }
    }
  }

  async #renew(source: Source): Promise<void> {
    const { promise: overdue, reject } = Promise.withResolvers<never>();
    const timer = setTimeout(() => reject(new Error(`it did not answer within ${PATIENCE / 1000} s`)), PATIENCE).unref();
    source.isAsked = true;
    try {
      this.asker.setCredentials(source.node, await Promise.race([ask(source.provider), overdue]));
      source.failure = undefined;
    } catch (cause) {
      const reason = messageOf(cause);
      if (source.failure === undefined || messageOf(source.failure.cause) !== reason) {
        warn(`the credential provider failed, and will be asked again: ${reason}`);
      }
      source.failure = { cause };
      this.asker.failCredentials(source.node, reason.replaceAll("\0", " "));
    } finally {
      source.isAsked = false;
      clearTimeout(timer);
    }
  }
}
