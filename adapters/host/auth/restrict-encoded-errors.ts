/** Keeps a reader from getting the errors in a state whole by asking for the state codec instead of JSON. */

import { withMiddleware } from "../../../src/run/api/middleware.ts";
import type { RunResult, RunsApi } from "../../../src/run/api/runs-api.ts";
import { decodeValue, encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { withSafeErrorValues } from "../../../src/util/safe-error.ts";

export function restrictEncodedErrors(runs: RunsApi): RunsApi {
  return withMiddleware(runs, {
    results: {
      result: restrictResult,
      frame(frame) {
        if (frame.type === "end") return restrictResult(frame);
        return frame.type === "event" && frame.encoded ? { ...frame, encoded: restrictBytes(frame.encoded) } : frame;
      },
    },
  });
}

function restrictResult<Result extends RunResult>(result: Result): Result {
  if (!result.encoded) return result;
  const { values, interrupts } = result.encoded;
  const encoded = {
    ...(values && { values: restrictBytes(values) }),
    ...(interrupts && { interrupts: restrictBytes(interrupts) }),
  };
  return { ...result, encoded };
}

function restrictBytes(bytes: Uint8Array): Uint8Array {
  const value = decodeValue(bytes);
  const safe = withSafeErrorValues(value);
  return safe === value ? bytes : encodeValue(safe);
}
