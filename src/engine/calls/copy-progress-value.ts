import { invalid } from "../../errors.ts";
import { maxProgressBytes } from "../../run/events/progress-event.ts";
import { decodeValue, encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";

/** The value is stored later, by when its owner may have changed it. Throws `StateNotSerializable` or `InvalidArgument`. */
export function copyProgressValue(value: unknown): unknown {
  const bytes = encodeValue(value, "progress");
  if (bytes.length <= maxProgressBytes) return decodeValue(bytes);
  const problem = `has ${bytes.length} bytes, and the limit is ${maxProgressBytes}; send larger values with ctx.stream()`;
  throw invalid("progress", problem);
}
