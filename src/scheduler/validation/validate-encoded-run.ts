/** Validates runs that are submitted in the state codec instead of JSON. */

import { AgentmaticError, invalid } from "../../errors.ts";
import { checkNoIdentity } from "../../run/api/reject-identity-keys.ts";
import type { EncodedRun } from "../../run/api/runs-api.ts";
import { isObject } from "../../run/request/field-validators.ts";
import { checkValueCount } from "../../run/request/input-limits.ts";
import { checkSettings, type RunSettings } from "../../run/request/run-settings.ts";
import { decodeValue } from "../../storage/checkpoint/codec/state-codec.ts";

/** Decodes an answer or a signal's payload. Throws `InvalidArgument`. */
export function decodeArgument(encoded: Uint8Array): unknown {
  try {
    checkValueCount("encoded", encoded);
    return decodeValue(encoded);
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "InvalidArgument")) throw thrown;
    throw invalid("encoded", "cannot be decoded with the state codec");
  }
}

/** Throws `InvalidArgument` at submission for input that would otherwise fail on a worker. */
export function validateEncodedRun({ kind, input, settings }: EncodedRun): void {
  for (const [field, bytes] of Object.entries({ input, settings })) {
    if (!bytes) continue;
    checkValueCount(`encoded.${field}`, bytes);
    try {
      const value = decodeValue(bytes);
      if (field === "settings") {
        checkSettings(value as RunSettings);
        checkNoIdentity(value as RunSettings);
      } else if (kind === "update" && isObject(value)) {
        // A copy reads whichever thread it names, which would bypass the caller's access checks.
        if (value.kind === "copy") throw invalid("encoded.input", "must not copy a thread; use `fork` instead");
        checkNoIdentity(undefined, value.values);
      }
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "InvalidArgument")) throw thrown;
      throw invalid(`encoded.${field}`, "cannot be decoded with the state codec");
    }
  }
}
