/** A hostile client on a second loopback address. Its connections are limited in number and end with the test. */
import { connect, type Socket } from "node:net";
import { flags, frame, header, postHeaders, preface, types } from "./http2-frames.ts";

export const executePath = "/agentmatic.v1.WorkerService/Execute";
/** Longer than a test lasts. */
const lingerMs = 60_000;

export interface Connection {
  readonly socket: Socket;
  readonly closed: boolean;
  /** The tail of the data received from the worker, as latin1. */
  readonly received: string;
}

const maxReceivedChars = 100_000;

export class Attacker {
  readonly #port: number;
  readonly #all: Connection[] = [];

  constructor(address: string) {
    this.#port = Number(address.split(":").at(-1));
  }

  get closed(): number {
    return this.#all.filter(({ closed }) => closed).length;
  }

  get open(): number {
    return this.#all.length - this.closed;
  }

  connect(): Connection {
    const socket = connect({ port: this.#port, host: "127.0.0.1", localAddress: "127.0.0.2" });
    const connection = { socket, closed: false, received: "" };
    socket.setTimeout(lingerMs, () => socket.destroy());
    socket.on("error", () => {});
    socket.on("close", () => {
      connection.closed = true;
    });
    socket.on("data", (chunk) => {
      connection.received = (connection.received + chunk.toString("latin1")).slice(-maxReceivedChars);
    });
    this.#all.push(connection);
    return connection;
  }

  /** Opens `count` connections and sends `first` on each. */
  connections(count: number, first?: string | Uint8Array): Connection[] {
    return Array.from({ length: count }, () => {
      const connection = this.connect();
      if (first !== undefined) connection.socket.write(first);
      return connection;
    });
  }

  /** Opens an HTTP/2 connection with the given settings. */
  http2(...settings: readonly Uint8Array[]): Connection {
    const connection = this.connect();
    connection.socket.write(Buffer.concat([preface, frame(types.settings, flags.none, 0, Buffer.concat(settings))]));
    return connection;
  }

  /** Sends `makeChunk(n)` up to `count` times, until the connection closes. Returns the number sent. */
  async flood({ socket }: Connection, count: number, makeChunk: (n: number) => Uint8Array): Promise<number> {
    for (let n = 0; n < count; n++) {
      if (socket.destroyed) return n;
      if (!socket.write(makeChunk(n))) await waitForDrain(socket);
      // Yields to the well-behaved client, which shares this process.
      if (n % 20 === 0) await new Promise((resolve) => setImmediate(resolve));
    }
    return count;
  }

  close(): void {
    for (const { socket } of this.#all) socket.destroy();
  }
}

/** Builds the HEADERS frame that opens a connection's nth stream, counting from 0. */
export function openStreamFrame(
  n: number,
  { type = "application/proto", path = executePath } = {},
  ...more: Buffer[]
): Buffer {
  const headers = postHeaders(path, header("content-type", type), ...more);
  return frame(types.headers, flags.endHeaders, 2 * n + 1, headers);
}

function waitForDrain(socket: Socket): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      socket.off("drain", done);
      socket.off("close", done);
      resolve();
    };
    socket.on("drain", done);
    socket.on("close", done);
  });
}
