/** Intercepts the writes to the sockets of `node:net` and `node:tls`, through which database and HTTP clients send their requests. */
import { findBuiltinModule } from "../../util/optional-runtime-apis.ts";
import { type WrapperLayer, wrapMethodOnce } from "../../util/wrap-method-once.ts";

export interface WrittenSocket {
  readonly connecting: boolean;
  /** Undefined for a pipe, such as the standard output, and for a Unix socket. */
  readonly remoteAddress: string | undefined;
  readonly remotePort: number | undefined;
  destroy(error: Error): void;
}

type Writers = Record<"write" | "end", (this: WrittenSocket, ...args: unknown[]) => unknown>;

/**
 * Calls `listener` before each write, in the writer's async context. If it destroys the socket, the write fails. Each layer has one
 * listener, so a second call does nothing.
 */
export function beforeSocketWrite(listener: (socket: WrittenSocket) => void, layer?: WrapperLayer): void {
  const prototype = findBuiltinModule<{ Socket?: { prototype: Writers } }>("node:net")?.Socket?.prototype;
  // `end` writes its last chunk without calling `write`.
  for (const name of ["write", "end"] as const)
    wrapMethodOnce(
      prototype,
      name,
      (original) =>
        function (...args) {
          if (args[0] && typeof args[0] !== "function") listener(this);
          return original.apply(this, args);
        },
      layer,
    );
}
