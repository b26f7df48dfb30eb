import { types } from "node:util";

/** Certificates or a private key in PEM format: the contents of a file, or of several. */
export type Pem = string | Uint8Array | readonly (string | Uint8Array)[];

/** Joins certificates or keys into one text. `name` is the option that they were passed as. */
export function pemOf(name: string, value: unknown): string {
  const parts = [value].flat().map((part) => (typeof part === "string" || types.isUint8Array(part) ? asciiOf(part) : ""));
  if (parts.length === 0 || !parts.every((part) => part.includes("-----BEGIN "))) {
    throw new TypeError(`${name} is text in PEM format, as a string or a Buffer: the contents of a file, not its path`);
  }
  return parts.join("\n");
}

/** PEM is ASCII. Without the other bytes, byte order marks are gone, and the UTF-16 of Windows PowerShell has become ASCII too. */
export function asciiOf(pem: string | Uint8Array): string {
  const text = typeof pem === "string" ? pem : Buffer.from(pem).toString("latin1");
  return text.replaceAll(/[^\t\n\r -~]/g, "");
}
