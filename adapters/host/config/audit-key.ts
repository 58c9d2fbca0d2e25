/** Loads the key that authenticates residency audit records from the environment. */

import { invalid } from "../../../src/errors.ts";
import { installAuditKey, installedAuditKey } from "../../../src/run/residency/audit/signing-key.ts";
import { fromBase64 } from "../../../src/storage/checkpoint/codec/base64.ts";

const variableName = "AGENTMATIC_AUDIT_KEY";

/**
 * Installs and returns the audit key. An empty value throws `InvalidArgument`, so that a missing secret cannot disable
 * signing.
 */
export function auditKeyFrom(env: Readonly<Record<string, string | undefined>>): Uint8Array | undefined {
  const text = env[variableName]?.trim();
  if (text === undefined) return installedAuditKey();
  installAuditKey(decodeKey(text), variableName);
  return installedAuditKey();
}

function decodeKey(text: string): Uint8Array {
  try {
    return fromBase64(text);
  } catch {
    throw invalid(variableName, "must be 32 random bytes, in base64");
  }
}
