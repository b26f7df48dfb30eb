import { connect, type Socket } from "node:net";
import type { TLSSocket } from "node:tls";

import { Fault, wordsOf } from "./fault";
import { resolveHost } from "./resolve";
import { explain } from "./tls";

export const AGAIN = -1;
export const [READABLE, WRITABLE, HEARD] = [1, 2, 4];

/** Reading pauses when the module has not taken so many bytes. */
const RECEIVED_MAX = 256 * 1024;
/** In milliseconds: when an idle connection is probed, and how long a closed one may take to deliver what was sent. */
const KEEPALIVE = 30_000;
const LINGER = 1000;

/** A connection of the module, or its query to the name service. The functions are those of src/net/wasm/host.rs. */
export class Descriptor {
  /** What the kernel has, and the same or its TLS. */
  #raw: Socket | undefined;
  #socket: Socket | undefined;
  /** "secured": the module has not yet seen the end of the handshake. */
  #state: "connecting" | "securing" | "secured" | "open" = "connecting";
  #isTcp = false;
  readonly #received: Buffer[] = [];
  #receivedBytes = 0;
  #end: Fault | "ended" | undefined;
  #waitsForRoom = false;
  #isClosed = false;

  constructor(readonly onChange: () => void) {}

  resolve(name: string): this {
    resolveHost(name).then(
      (addresses) => this.#onData(Buffer.from(addresses.join("\n"))),
      (error: unknown) => this.#onEnd(new Fault(wordsOf(error), (error as NodeJS.ErrnoException).code === "ENOTFOUND")),
    );
    return this;
  }

  connect(address: string, port: number): this {
    this.#isTcp = port !== 0;
    const tcp = { host: address, port, noDelay: true, keepAlive: true, keepAliveInitialDelay: KEEPALIVE };
    this.#raw = connect(this.#isTcp ? tcp : { path: address });
    this.#use(this.#raw, "connect", (error) => new Fault(wordsOf(error)));
    return this;
  }

  secure(begin: (raw: Socket) => TLSSocket): void {
    this.#state = "securing";
    // What came before the handshake must not pass for a reply inside it.
    if (this.#received.splice(0).length > 0) {
      this.#end = new Fault("TLS: the port does not speak TLS", true);
    }
    if (this.#end === undefined) {
      const socket = begin(this.#raw!);
      this.#use(socket, "secureConnect", (error) => explain(error, socket));
    }
  }

  progress(): number {
    if (this.#state === "open" || this.#state === "secured") {
      this.#state = "open";
      return 0;
    }
    this.#throwIfEnded();
    return AGAIN;
  }

  ready(): number {
    const heard = this.#raw !== this.#socket && this.#raw!.bytesRead > 0 ? HEARD : 0;
    if (this.#end !== undefined) {
      return READABLE + WRITABLE + heard;
    }
    const isReadable = this.#received.length > 0 || this.#state === "secured";
    return (isReadable ? READABLE : 0) + (this.#state === "open" && this.#hasRoom() ? WRITABLE : 0) + heard;
  }

  receive(to: Buffer): number {
    let count = 0;
    for (let first; count < to.length && (first = this.#received.shift()); ) {
      const copied = first.copy(to, count);
      count += copied;
      if (copied < first.length) {
        this.#received.unshift(first.subarray(copied));
      }
    }
    if (count === 0) {
      if (this.#end instanceof Fault) {
        throw this.#end;
      }
      return this.#end === undefined ? AGAIN : 0;
    }
    this.#receivedBytes -= count;
    if (this.#receivedBytes < RECEIVED_MAX) {
      this.#socket?.resume();
    }
    if (this.#end !== undefined) {
      this.onChange();
    }
    return count;
  }

  /** `isLast`: the module will not try again. */
  send(bytes: Buffer, isLast: boolean): number {
    this.#throwIfEnded();
    if (this.#state !== "open" || !(isLast || this.#hasRoom())) {
      return AGAIN;
    }
    this.#socket!.write(Buffer.from(bytes), this.#onWritten);
    return bytes.length;
  }

  close(resets: boolean): void {
    this.#isClosed = true;
    const socket = this.#socket;
    if (socket === undefined || this.#state !== "open" || this.#end !== undefined) {
      socket?.destroy();
    } else if (resets) {
      if (this.#isTcp) {
        this.#raw!.resetAndDestroy();
      }
      socket.destroy();
    } else {
      // Replies are read to the end: otherwise the kernel resets the connection, and the server drops the last releases.
      const timer = setTimeout(() => socket.destroy(), LINGER);
      socket.once("close", () => clearTimeout(timer)).resume().end();
    }
  }

  #use(socket: Socket, opened: string, describe: (error: Error) => Fault): void {
    this.#socket = socket;
    socket.once(opened, () => {
      this.#state = this.#state === "securing" ? "secured" : "open";
      this.onChange();
    });
    socket.on("data", (data: Buffer) => this.#onData(data));
    socket.on("end", () => this.#onEnd("ended"));
    socket.on("close", () => this.#onEnd("ended"));
    socket.on("error", (error) => this.#onEnd(describe(error)));
  }

  #hasRoom(): boolean {
    const hasRoom = this.#socket!.writableLength === 0;
    this.#waitsForRoom ||= !hasRoom;
    return hasRoom;
  }

  readonly #onWritten = (): void => {
    if (this.#waitsForRoom) {
      this.#waitsForRoom = false;
      this.onChange();
    }
  };

  #onData(data: Buffer): void {
    if (this.#isClosed) {
      return;
    }
    this.#received.push(data);
    this.#receivedBytes += data.length;
    if (this.#receivedBytes >= RECEIVED_MAX) {
      this.#socket?.pause();
    }
    this.onChange();
  }

  #onEnd(end: Fault | "ended"): void {
    if (!(this.#end instanceof Fault)) {
      this.#end = end;
      this.onChange();
    }
  }

  #throwIfEnded(): void {
    if (this.#end !== undefined) {
      throw this.#end === "ended" ? new Fault("the server closed the connection") : this.#end;
    }
  }
}
