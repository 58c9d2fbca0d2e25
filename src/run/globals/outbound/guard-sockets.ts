/**
 * Checks TCP and UDP sockets when they open. On Node, every client ends here. On Deno and Bun, those built on `node:`
 * modules do, including `node:tls` and `node:http2`.
 */
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";
import { checkConnection } from "../../residency/outbound/check-request.ts";
import { socketUrl } from "../../residency/outbound/socket-url.ts";

/** Holds a socket's destination as it was named, because `remoteAddress` has only the resolved address. */
export const destinationKey: unique symbol = Symbol.for("agentmatic.destination");

/** The sockets whose writes need no check, because the connection was already refused or its requests are checked one by one. */
export const checkedSockets: WeakSet<object> = new WeakSet();

interface Socket {
  connecting: boolean;
  [destinationKey]?: URL;
  connect(this: Socket, ...args: unknown[]): Socket;
  destroy(error: Error): void;
}

interface DatagramSocket {
  connect(this: DatagramSocket, ...args: unknown[]): void;
  send(this: DatagramSocket, ...args: unknown[]): void;
  emit(event: "error", error: Error): void;
}

export function guardSockets(): void {
  wrapMethodOnce(
    findBuiltinModule<{ Socket?: { prototype: Socket } }>("node:net")?.Socket?.prototype,
    "connect",
    (connect) =>
      function (...args) {
        const url = readDestination(args);
        if (url) this[destinationKey] = url;
        checkedSockets.delete(this);
        const error = url && checkConnection(url);
        if (!error) return connect.apply(this, args);
        // Like a failed lookup: writes are buffered, and the caller has time to attach its error listener.
        this.connecting = true;
        checkedSockets.add(this);
        setTimeout(() => this.destroy(error));
        return this;
      },
  );
  const datagrams = findBuiltinModule<{ Socket?: { prototype: DatagramSocket } }>("node:dgram")?.Socket?.prototype;
  for (const name of ["connect", "send"] as const) {
    wrapMethodOnce(
      datagrams,
      name,
      (original) =>
        function (...args) {
          const url = readDatagramDestination(name === "send" ? args.slice(1) : args);
          const error = url && checkConnection(url);
          if (!error) return original.apply(this, args);
          const callback = args.at(-1);
          setTimeout(() => (typeof callback === "function" ? callback(error) : this.emit("error", error)));
        },
    );
  }
}

/** Returns undefined for a Unix socket, and for TLS over a socket that is already open. */
function readDestination(args: readonly unknown[]): URL | undefined {
  // `net.connect` passes its arguments as one array.
  const [first, second] = args.flat();
  if (typeof first === "string" && Number.isNaN(Number(first))) return undefined;
  const options = (typeof first === "object" ? first : { port: first, host: second }) as Record<string, unknown> | null;
  if (options?.port === undefined || options.path || options.socket) return undefined;
  return socketUrl((typeof options.host === "string" && options.host) || "localhost", options.port);
}

/** Reads `[offset, length,] port[, address]`. A connected socket names no destination. */
function readDatagramDestination(args: readonly unknown[]): URL | undefined {
  const [port, address] = typeof args[1] === "number" ? args.slice(2) : args;
  if (typeof port !== "number" && typeof port !== "string") return undefined;
  return socketUrl((typeof address === "string" && address) || "localhost", port);
}
