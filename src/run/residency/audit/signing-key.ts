/**
 * The HMAC key for audit records. It is process-wide because it comes from the environment and every writer needs it.
 * Without a key, anyone with write access to the store can forge a record.
 */
import { invalid } from "../../../errors.ts";

const keyBytes = 32;
// The key lives on globalThis so that multiple copies of this package share it.
const key = Symbol.for("agentmatic.auditKey");
const globals = globalThis as { [key]?: Uint8Array | undefined };

/** Sets the key, or clears it if `bytes` is undefined. Throws `InvalidArgument` unless it is 32 bytes long. */
export function installAuditKey(bytes: Uint8Array | undefined, field = "auditKey"): void {
  if (bytes && bytes.length !== keyBytes)
    throw invalid(field, `must be ${keyBytes} random bytes, in base64, got ${bytes.length}`);
  globals[key] = bytes;
}

export function installedAuditKey(): Uint8Array | undefined {
  return globals[key];
}
