import { TextDecoder, types } from "node:util";

/** Certificates or a private key in PEM format: the contents of a file, or of several. */
export type Pem = string | Uint8Array | readonly (string | Uint8Array)[];

/** Joins certificates or keys into one text. `name` is the option that they were passed as. */
export function pemOf(name: string, value: unknown): string {
  const parts = [value].flat().map((part) => (types.isUint8Array(part) ? textOf(part) : part));
  if (parts.length === 0 || !parts.every((part) => typeof part === "string" && part.includes("-----BEGIN "))) {
    throw new TypeError(`${name} is text in PEM format, as a string or a Buffer: the contents of a file, not its path`);
  }
  return parts.join("\n");
}

/** Decodes the contents of a file, and drops its byte order mark. Windows PowerShell writes UTF-16. */
export function textOf(contents: Uint8Array): string {
  return new TextDecoder(contents[0] === 0xff ? "utf-16le" : "utf-8").decode(contents);
}
