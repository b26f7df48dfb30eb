// Converts the TLS options of existing clients to those of a lock client.
import { createPrivateKey } from "node:crypto";
import { getCACertificates } from "node:tls";
import { isDeepStrictEqual } from "node:util";

import type { ClientOptions } from "../options";
import { pemOf, type Pem } from "../pem";
import { isInsecure, present, type Connection, type Tls } from "./connection";

export type Certificates = Pick<ClientOptions, "tlsCa" | "tlsCert" | "tlsKey">;

const PROTOCOL_SETTINGS = ["ciphers", "ecdhCurve", "maxVersion", "pskCallback", "secureOptions", "secureProtocol", "sigalgs"];

/** Returns the TLS options for the master and for the Sentinels, where they use TLS. */
export function allTlsOf({ tls, sentinels }: Connection): Tls[] {
  return [tls, sentinels?.tls].filter((one) => one !== undefined);
}

export function unsupportedTls(connection: Connection): Connection["unsupported"] {
  const hosts = [...connection.addresses, ...(connection.sentinels?.addresses ?? [])].map(({ host }) => host);
  if (connection.path !== undefined) {
    return present(connection, ["tls"], "TLS is not used on a Unix socket");
  }
  return allTlsOf(connection).flatMap((tls) => {
    const servername = !hosts.includes(tls["servername"] as string) && tls["servername"];
    return [
      ...present({ servername }, ["servername"], "the certificate must be valid for the host to which the client connects"),
      ...present(isInsecure(tls) ? {} : tls, ["checkServerIdentity", "crl"], "only the CA, the dates and the host name are verified"),
      ...present(tls, ["pfx", "secureContext"], "pass the certificates and the key in PEM format, as ca, cert and key"),
    ];
  });
}

/** Lists the settings without which a connection is still encrypted and verified, or else fails. */
export function ignoredTls(tls: Tls): Connection["unsupported"] {
  return present({ ...tls, minVersion: tls["minVersion"] === "TLSv1.3" }, [...PROTOCOL_SETTINGS, "minVersion"], "restrict TLS on the server");
}

/** Returns the certificates that these connections use, leaving out those that the lock client's own options replace. */
export function certificatesOf(all: Tls[], own: ClientOptions): Certificates {
  const hasCa = own.tlsCa !== undefined || own.tlsCaFile !== undefined;
  const hasIdentity = own.tlsCert !== undefined || own.tlsCertFile !== undefined;
  const verified = hasCa ? [] : all.filter((tls) => !isInsecure(tls));
  const identified = hasIdentity ? [] : all.filter((tls) => tls["cert"]);
  return {
    tlsCa: common("ca", "tlsCa", verified.map(trustedBy)),
    tlsCert: common("cert", "tlsCert", identified.map((tls) => pemOf("cert", tls["cert"]))),
    tlsKey: common("key", "tlsKey", identified.map(keyOf)),
  };
}

function common(setting: string, option: string, values: (string | undefined)[]): string | undefined {
  if (values.some((value) => value !== values[0])) {
    throw new TypeError(
      `the Redis clients differ in the TLS setting ${setting}, but a lock client has only one: set the option ${option}, or pass ` +
        "URLs with ssl_ca_certs, ssl_certfile and ssl_keyfile",
    );
  }
  return values[0];
}

function trustedBy({ ca }: Tls): string | undefined {
  return ca ? pemOf("ca", ca) : defaultCas();
}

/** Returns the CAs that Node.js trusts at the moment. */
function defaultCas(): string | undefined {
  const listed = getCACertificates("default");
  // A Node.js that uses the store of OpenSSL lists only the extra CAs.
  const unlisted = isDeepStrictEqual(listed, getCACertificates("extra")) ? getCACertificates("system") : [];
  return [...new Set([...unlisted, ...listed])].join("\n") || undefined;
}

/** The library needs the key without encryption. */
function keyOf(tls: Tls): string {
  const [first] = [tls["key"]].flat();
  const { pem = first, passphrase = tls["passphrase"] } = Object(first) as { pem?: Pem; passphrase?: string };
  const key = pemOf("key", pem);
  try {
    return passphrase ? createPrivateKey({ key, passphrase: passphrase as string }).export({ type: "pkcs8", format: "pem" }) : key;
  } catch (cause) {
    throw new TypeError("the Redis client's TLS key cannot be decrypted with its passphrase", { cause });
  }
}
