/**
 * Authenticates the parent of `--processes` to its children. TLS ends in the parent, and every local user can reach the
 * children's loopback ports, so each connection must start with a secret that only parent and child know.
 */
import { Buffer } from "node:buffer";
import { randomBytes, timingSafeEqual } from "node:crypto";
import type { Socket } from "node:net";
import { peek } from "../network/protocol-detection.ts";

/** Carries the secret on the operations port, which the parent calls with `fetch`. */
export const secretHeader = "agentmatic-process-secret";

export function createSecret(): string {
  return randomBytes(32).toString("hex");
}

export function prependSecret(secret: string, bytes: Uint8Array): Uint8Array {
  return Buffer.concat([Buffer.from(secret), bytes]);
}

/** Compares in constant time. */
export function matchesSecret(secret: string, given: string | Uint8Array): boolean {
  const bytes = Buffer.from(given);
  return bytes.length === secret.length && timingSafeEqual(bytes, Buffer.from(secret));
}

/** Like `peek`, but first consumes the secret, if there is one, and closes a connection that does not start with it. */
export function peekAfterSecret<T>(
  socket: Socket,
  { secret = "", timeoutMs }: { readonly secret?: string | undefined; readonly timeoutMs: number },
  classify: (first: Uint8Array) => T | undefined,
  onKnown: (first: Uint8Array, kind: T) => void,
): void {
  const { length } = secret;
  const classifyRest = (first: Uint8Array) => (first.length > length ? classify(first.subarray(length)) : undefined);
  peek(socket, timeoutMs, classifyRest, (first, kind) => {
    if (length === 0 || matchesSecret(secret, first.subarray(0, length))) onKnown(first.subarray(length), kind);
    else socket.destroy();
  });
}
