// TLS for the module, with the rules of src/net/tls.rs.
import { createHash, X509Certificate } from "node:crypto";
import { isIP, type Socket } from "node:net";
import { connect, createSecureContext, type SecureContext, type TLSSocket } from "node:tls";

import { encodingFault, textOf } from "../pem";
import { Fault, wordsOf } from "./fault";
import { readInto } from "./files";

const FILE_MAX = 4 * 1024 * 1024;
/** Marks PEM text that the module passes in place of a path. */
const INLINE = "\x01";

interface Configuration {
  secureContext: SecureContext;
  rejectUnauthorized: boolean;
  /** The certificates that the user has named as trusted, in PEM format. */
  ca: string | undefined;
  /** Combines the client's certificate and key with other CAs. */
  trusting: (ca: string | undefined) => SecureContext;
}

/** The TLS configurations of a client. A number always means the same contents of the files. */
export class Configurations {
  /** The last one for each list of paths. */
  readonly #loaded = new Map<string, { digest: string; number: number }>();
  readonly #contexts: Configuration[] = [];

  load([named, certFile, keyFile]: string[], isInsecure: boolean): number {
    const caFile = isInsecure ? undefined : named || process.env["SSL_CERT_FILE"];
    const [ca, cert, key] = [read("ca", caFile), read("cert", certFile), read("key", keyFile)];
    const paths = JSON.stringify([caFile, certFile, keyFile, isInsecure]);
    const digest = createHash("sha256").update([ca, cert, key].join("\0")).digest("hex");
    const last = this.#loaded.get(paths);
    if (last?.digest === digest) {
      return last.number;
    }
    try {
      // Any certificate in the CA file is trusted, also that of an intermediate CA.
      const trusting = (trusted: string | undefined) =>
        createSecureContext({ ca: trusted, cert, key, minVersion: "TLSv1.2", allowPartialTrustChain: trusted !== undefined });
      const number = this.#contexts.push({ secureContext: trusting(ca), rejectUnauthorized: !isInsecure, ca, trusting });
      this.#loaded.set(paths, { digest, number });
      return number;
    } catch (error) {
      throw permanent(`${nameOf("cert", certFile)} with ${nameOf("key", keyFile)}: ${wordsOf(error)}`);
    }
  }

  /** Begins the handshake with a server that must prove one of these names, through the CAs of the configuration `trusted`. */
  secure(socket: Socket, number: number, trusted: number, names: string[]): TLSSocket {
    const own = this.#contexts[number - 1]!;
    const { ca } = this.#contexts[trusted - 1]!;
    return connect({
      socket,
      secureContext: ca === own.ca ? own.secureContext : own.trusting(ca),
      rejectUnauthorized: own.rejectUnauthorized,
      servername: isIP(names[0]!) ? "" : names[0],
      checkServerIdentity: (_host, { raw }) => checkNames(new X509Certificate(raw), names, ca),
    });
  }
}

type Part = "ca" | "cert" | "key";

/** PEM text is never quoted, because it may be a private key. */
function nameOf(part: Part, source: string | undefined): string | undefined {
  return source?.startsWith(INLINE) ? `tls_${part}_pem` : source;
}

function read(part: Part, source: string | undefined): string | undefined {
  if (!source) {
    return undefined;
  }
  const what = part === "key" ? "private key" : "certificate";
  try {
    const text = strictPem(source.startsWith(INLINE) ? source.slice(1) : readFile(source));
    // Node.js would take an empty list of CA certificates as the wish for its own.
    if (!text.includes(`${what.toUpperCase()}-----`) || (part === "key" && /ENCRYPTED( PRIVATE|\s)/.test(text))) {
      throw new Error(encodingFault(text) ?? `no ${what} in it (PEM without encryption is expected)`);
    }
    return text;
  } catch (error) {
    throw permanent(`cannot read ${what} ${nameOf(part, source)}: ${wordsOf(error)}`);
  }
}

/** OpenSSL skips a block that is indented, or that follows a file without a final line end. The rules are those of src/net/tls/pem.rs. */
function strictPem(pem: string | Buffer): string {
  // To JavaScript, a byte order mark is white space.
  const lines = textOf(pem).split(/[\r\n]+/);
  return lines.map((line) => line.trim().replace(/^(-----END .*?)\s*(-----BEGIN )/, "$1\n$2")).join("\n");
}

function readFile(path: string): Buffer {
  const room = Buffer.allocUnsafe(FILE_MAX + 1);
  const length = readInto(path, room);
  if (length > FILE_MAX) {
    throw new Error("it is larger than 4 MiB");
  }
  return room.subarray(0, length);
}

/** Unlike in Node.js, the common name counts only if the certificate has no subjectAltName and is itself in the CA file. */
function checkNames(certificate: X509Certificate, names: string[], ca = ""): Fault | undefined {
  const rules = { subject: "never", partialWildcards: false } as const;
  // Without the last group of Base64, which changes when trust settings follow the certificate.
  const isNamed = (): boolean => ca.replaceAll(/\s/g, "").includes(certificate.raw.toString("base64").slice(0, -4));
  const alternatives = certificate.subjectAltName?.replace(/DNS:|IP Address:/g, "");
  const common = !alternatives && isNamed() ? certificate.subject.match(/(?<=^CN=).*/gm)?.at(-1) : undefined;
  const fits = (name: string): unknown =>
    name.toLowerCase() === common?.toLowerCase() ||
    (isIP(name) ? certificate.checkIP(name) : certificate.checkHost(name.replace(/^\.+|\.$/g, ""), rules));
  if (names.some(fits)) {
    return undefined;
  }
  const presented = alternatives || common;
  const what = presented ? `is for ${presented}, not for` : "contains no host name: create one with subjectAltName";
  return permanent(`the server's certificate ${what} ${names[0]}`);
}

/** Codes of OpenSSL after which only an operator can help. */
const CURES: [RegExp, string][] = [
  [/SELF_SIGNED|UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)/, "the server's certificate is not signed by a trusted CA: set tls_ca_file to that CA's certificate"],
  [/CERT_HAS_EXPIRED/, "the server's certificate has expired: renew it"],
  [/CERT_NOT_YET_VALID/, "the server's certificate is not valid yet: compare the clocks"],
  [/INVALID_PURPOSE/, "the server's certificate is not valid for servers (extendedKeyUsage), or its issuer is no CA"],
  [/ALERT_CERTIFICATE_REQUIRED/, "the server requires a client certificate: set tls_cert_file and tls_key_file"],
  [/ALERT_HANDSHAKE_FAILURE/, "the server refuses the connection: handshake failure. It requires a client certificate (tls_cert_file), other ciphers, or a post-quantum key exchange (OpenSSL 3.5)"],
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
