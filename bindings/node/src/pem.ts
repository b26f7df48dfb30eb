import { types } from "node:util";

/** Certificates or a private key in PEM format: the contents of a file, or of several. */
export type Pem = string | Uint8Array | readonly (string | Uint8Array)[];

/** Joins certificates or keys into one text. `name` is the option that they were passed as. */
export function pemOf(name: string, value: unknown): string {
  const parts = [value].flat().map((part) => (typeof part === "string" || types.isUint8Array(part) ? textOf(part) : ""));
  if (parts.length === 0 || !parts.every((part) => part.includes("-----BEGIN "))) {
    const isEmpty = [value].flat().some((part) => (typeof part === "string" || types.isUint8Array(part)) && part.length === 0);
    const fault = isEmpty ? "it is empty" : (encodingFault(parts.join()) ?? "pass the contents of a file, not its path");
    throw new TypeError(`${name} must be text in PEM format, as a string or a Buffer; ${fault}`);
  }
  // Node.js accepts a text that ends like a C string, but the library takes no option with a NUL character.
  return parts.map((part) => part.replace(/\0+$/, "")).join("\n");
}

/** Decodes PEM. The byte order mark of UTF-16 begins with 0xff in the files that Windows PowerShell writes. */
export function textOf(pem: string | Uint8Array): string {
  return typeof pem === "string" ? pem : new TextDecoder(pem[0] === 0xff ? "utf-16" : "utf-8").decode(pem);
}

/** Returns why a text that should be PEM cannot be read, if that is its encoding. */
export function encodingFault(text: string): string | undefined {
  return text.includes("B\0E\0G\0I\0N") ? "it is in UTF-16: save it as UTF-8" : undefined;
}
