// Connections to the nodes in memory. Those are in an instance of their own, because no other client sees a client's instance.
import { AGAIN, READABLE, WRITABLE } from "./descriptor";

/** Begins the address of a node in memory. The path of a socket is absolute, so it never does. */
export const MEMORY = "memory://";

/** The instance with the nodes, which is a `Host`. */
interface Nodes {
  call(name: string, ...values: number[]): number;
  token(name: string, ...values: number[]): Uint8Array | undefined;
  withBytes<T>(value: string | Uint8Array, use: (at: number, length: number) => T): T;
}

/** The open connections, by address. */
const open = new Map<string, Set<MemoryDescriptor>>();

/** Has the functions of `Descriptor`, except those for TLS. */
export class MemoryDescriptor {
  readonly #connection: number;
  readonly #peers: Set<MemoryDescriptor>;
  #received: Buffer = Buffer.alloc(0);

  constructor(
    readonly nodes: Nodes,
    readonly address: string,
    readonly onChange: () => void,
  ) {
    this.#connection = nodes.withBytes(address, (...text) => nodes.call("memory_connect", ...text));
    if (this.#connection === 0) {
      throw new Error("the node in memory has refused the connection");
    }
    this.#peers = (open.get(address) ?? new Set<MemoryDescriptor>()).add(this);
    open.set(address, this.#peers);
  }

  /** Delivers the notifications of all nodes, after a change that came through no connection. */
  static deliverAll(): void {
    open.forEach((peers) => peers.forEach((peer) => peer.#deliver()));
  }

  progress(): number {
    return 0;
  }

  ready(): number {
    return WRITABLE + (this.#received.length > 0 ? READABLE : 0);
  }

  receive(to: Buffer): number {
    const count = this.#received.copy(to);
    this.#received = this.#received.subarray(count);
    return count > 0 ? count : AGAIN;
  }

  /** Executes the commands, and delivers their replies and the notifications that they cause. */
  send(bytes: Buffer): number {
    this.nodes.withBytes(bytes, (...text) => this.nodes.call("memory_write", this.#connection, ...text));
    this.#peers.forEach((peer) => peer.#deliver());
    return bytes.length;
  }

  close(): void {
    this.#peers.delete(this);
    if (this.#peers.size === 0) {
      open.delete(this.address);
    }
    this.nodes.call("memory_close", this.#connection);
  }

  #deliver(): void {
    const arrived = this.nodes.token("memory_read", this.#connection);
    if (arrived !== undefined) {
      this.#received = Buffer.concat([this.#received, arrived]);
      this.onChange();
    }
  }
}
