// TLS for the module, with the rules of src/net/tls.rs.
import { createHash, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { isIP, type Socket } from "node:net";
import { connect, createSecureContext, type SecureContext, type TLSSocket } from "node:tls";

import { Fault, wordsOf } from "./fault";

/** The TLS configurations of a client. A number always means the same contents of the files. */
export class Configurations {
  /** The last one for each list of paths. */
  readonly #loaded = new Map<string, { digest: string; number: number }>();
  readonly #contexts: { secureContext: SecureContext; rejectUnauthorized: boolean }[] = [];

  load([named, certFile, keyFile]: string[], isInsecure: boolean): number {
    const caFile = isInsecure ? undefined : named || process.env["SSL_CERT_FILE"];
    const [ca, cert, key] = [read("certificate", caFile), read("certificate", certFile), read("private key", keyFile)];
    const paths = JSON.stringify([caFile, certFile, keyFile, isInsecure]);
    const digest = createHash("sha256").update([ca, cert, key].join("\0")).digest("hex");
    const last = this.#loaded.get(paths);
    if (last?.digest === digest) {
      return last.number;
    }
    try {
      const secureContext = createSecureContext({ ca, cert, key, minVersion: "TLSv1.2" });
      const number = this.#contexts.push({ secureContext, rejectUnauthorized: !isInsecure });
      this.#loaded.set(paths, { digest, number });
      return number;
    } catch (error) {
      throw permanent(`${certFile} with ${keyFile}: ${wordsOf(error)}`);
    }
  }

  /** Begins the handshake with a server that must prove one of these names. */
  secure(socket: Socket, number: number, names: string[]): TLSSocket {
    return connect({
      socket,
      ...this.#contexts[number - 1]!,
      servername: isIP(names[0]!) ? "" : names[0],
      checkServerIdentity: (_host, { raw }) => checkNames(new X509Certificate(raw), names),
    });
  }
}

function read(what: "certificate" | "private key", file: string | undefined): string | undefined {
  if (!file) {
    return undefined;
  }
  try {
    const text = readFileSync(file, "latin1");
    // Node.js would take an empty list of CA certificates as the wish for its own.
    if (!text.includes(`${what.toUpperCase()}-----`)) {
      throw new Error(`no ${what} in it (PEM without encryption is expected)`);
    }
    return text;
  } catch (error) {
    throw permanent(`cannot read ${what} ${file}: ${wordsOf(error)}`);
  }
}

/** Unlike in Node.js, only a subjectAltName counts. */
function checkNames(certificate: X509Certificate, names: string[]): Fault | undefined {
  const rules = { subject: "never", partialWildcards: false } as const;
  if (names.some((name) => (isIP(name) ? certificate.checkIP(name) : certificate.checkHost(name.replace(/^\.+|\.$/g, ""), rules)))) {
    return undefined;
  }
  const presented = certificate.subjectAltName?.replace(/DNS:|IP Address:/g, "");
  const what = presented ? `is for ${presented}, not for` : "contains no host name: create one with subjectAltName";
  return permanent(`the server's certificate ${what} ${names[0]}`);
}

/** Codes of OpenSSL after which only an operator can help. */
const CURES: [RegExp, string][] = [
  [/SELF_SIGNED|UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)/, "the server's certificate is not signed by a trusted CA: set tls_ca_file to that CA's certificate"],
  [/CERT_HAS_EXPIRED/, "the server's certificate has expired: renew it"],
  [/CERT_NOT_YET_VALID/, "the server's certificate is not valid yet: compare the clocks"],
  [/ALERT_CERTIFICATE_REQUIRED/, "the server requires a client certificate: set tls_cert_file and tls_key_file"],
  [/ALERT_HANDSHAKE_FAILURE/, "the server refuses the connection: handshake failure. It requires a client certificate (tls_cert_file), or other ciphers"],
  [/WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG/, "the port does not speak TLS: use redis:// instead of rediss://"],
];
const REFUSALS = /ALERT_(UNKNOWN_CA|.*CERTIFICATE|ACCESS_DENIED|PROTOCOL_VERSION)|UNSUPPORTED_PROTOCOL/;

/** Problems of trust and compatibility are permanent; all others may pass. */
export function explain(error: NodeJS.ErrnoException, socket: TLSSocket): Fault {
  if (error instanceof Fault) {
    return error;
  }
  // A failed write has the code EPROTO, and the reason in its message.
  const code = error.code === "EPROTO" ? error.message.toUpperCase().replaceAll(" ", "_") : String(error.code);
  const cure = CURES.find(([codes]) => codes.test(code));
  if (cure !== undefined) {
    return permanent(cure[1]);
  }
  if (REFUSALS.test(code)) {
    return permanent(`the server refuses the connection: ${wordsOf(error)}`);
  }
  const isDistrust = error.code !== undefined && (socket.authorizationError as unknown) === error.code;
  return isDistrust ? permanent(`the server's certificate is not accepted: ${wordsOf(error)}`) : new Fault(`TLS: ${wordsOf(error)}`);
}

function permanent(text: string): Fault {
  return new Fault(`TLS: ${text}`, true);
}
