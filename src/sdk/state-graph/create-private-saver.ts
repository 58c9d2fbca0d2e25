import { MemorySaver, type MemorySaverOptions } from "../../storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";

/**
 * Creates the store of a run that needs one although its graph has no checkpointer. Code that loads on demand must use
 * this instead of `MemorySaver`, which would otherwise be in every application's first chunk (see scripts/bundle.ts).
 */
export function createPrivateSaver(options?: MemorySaverOptions): Saver {
  return new MemorySaver(options);
}
