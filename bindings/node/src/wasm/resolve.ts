// Resolves host names for the module. The system's resolver runs in the thread pool of Node.js, which the whole process shares.
// While the program keeps that pool busy, for example by hashing passwords, the hosts file and the name servers are asked directly.
import { randomFill } from "node:crypto";
import { lookup, resolve4, resolve6 } from "node:dns/promises";
import { readFileSync } from "node:fs";
import { isIP } from "node:net";

/** The pool is tested when a lookup has taken so many milliseconds, and is busy if it does not start a job within as many again. */
const PATIENCE = 40;

const HOSTS = process.platform === "win32" ? `${process.env["SystemRoot"]}\\System32\\drivers\\etc\\hosts` : "/etc/hosts";

/** Returns the IP addresses of a host. Only the system's resolver can make this fail. */
export function resolveHost(name: string): Promise<string[]> {
  const { promise, resolve, reject } = Promise.withResolvers<string[]>();
  let timer = setTimeout(() => {
    timer = setTimeout(() => {
      void resolveWithoutPool(name, contents(HOSTS), contents("/etc/resolv.conf")).then((found) => found.length > 0 && resolve(found));
    }, PATIENCE);
    // A slow name server is no reason to bypass the system, whose answer may differ, as in a VPN.
    randomFill(Buffer.alloc(1), () => clearTimeout(timer));
  }, PATIENCE);
  void lookup(name, { all: true, order: "verbatim" })
    .then((found) => resolve(found.map(({ address }) => address)), reject)
    .finally(() => clearTimeout(timer));
  return promise;
}

/** Follows hosts(5) and resolv.conf(5), whose contents it is given. Returns no addresses if it finds none. */
export async function resolveWithoutPool(name: string, hosts: string, configuration: string): Promise<string[]> {
  const wanted = name.toLowerCase().replace(/\.$/, "");
  const listed = rowsOf(hosts).flatMap(([address = "", ...names]) => (isIP(address) && names.includes(wanted) ? address : []));
  // Windows does not list localhost.
  if (listed.length > 0 || wanted === "localhost") {
    return listed.length > 0 ? listed : ["127.0.0.1", "::1"];
  }
  for (const candidate of candidatesFor(name, rowsOf(configuration))) {
    const answers = await Promise.allSettled([resolve4(candidate), resolve6(candidate)]);
    const found = answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : []));
    // If the name server fails, the next candidate might be another host than the one that is meant.
    if (found.length > 0 || !answers.every(isAbsent)) {
      return found;
    }
  }
  return [];
}

function isAbsent(answer: PromiseSettledResult<string[]>): boolean {
  return answer.status === "fulfilled" || ["ENOTFOUND", "ENODATA"].includes((answer.reason as NodeJS.ErrnoException).code ?? "");
}

/** Applies the search domains, which a service in Kubernetes usually needs. */
function candidatesFor(name: string, rows: string[][]): string[] {
  if (name.endsWith(".")) {
    return [name];
  }
  const domains = rows.filter(([keyword]) => keyword === "search" || keyword === "domain").at(-1)?.slice(1) ?? [];
  const dots = Number(rows.flat().find((word) => word.startsWith("ndots:"))?.slice("ndots:".length) ?? 1);
  const qualified = domains.filter((domain) => domain !== ".").map((domain) => `${name}.${domain}`);
  return name.split(".").length > dots ? [name, ...qualified] : [...qualified, name];
}

function rowsOf(text: string): string[][] {
  return text.split("\n").map((line) => line.replace(/[#;].*/s, "").trim().toLowerCase().split(/\s+/));
}

function contents(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return "";
  }
}
