/** Rebuilds a checkpoint's state from each channel's stored value and deltas. */

import { applyByteDeltas, areByteDeltas } from "../../../util/byte-deltas.ts";
import { decodeValue } from "../codec/state-codec.ts";
import { applyListDeltas, decodeListDelta } from "../deltas/list-deltas.ts";
import type { Checkpoint } from "../saver.ts";

/** Decodes all channel values of a checkpoint. */
export function decodeChannelValues(checkpoint: Pick<Checkpoint, "values" | "pieces">): Record<string, unknown> {
  const { values, pieces: encodedDeltas } = checkpoint;
  return Object.fromEntries(
    Object.entries(values).map(([name, bytes]) => [
      name,
      decodeChannel(bytes, Object.hasOwn(encodedDeltas, name) ? encodedDeltas[name]! : [], name),
    ]),
  );
}

/** Decodes a channel's full value and applies its deltas. Throws `DataLoss` for corrupt data. */
export function decodeChannel(full: Uint8Array, encodedDeltas: readonly Uint8Array[], name: string): unknown {
  if (areByteDeltas(encodedDeltas)) return decodeValue(applyByteDeltas(full, encodedDeltas, name));
  return applyListDeltas(decodeValue(full), encodedDeltas.map(decodeListDelta));
}
