/** Decodes a page of checkpoints within a memory limit: every one of them holds the thread's whole state. */

import { AgentmaticError } from "../../../errors.ts";
import type { ThreadState } from "../../../run/api/runs-api.ts";
import { measureJson } from "../../../run/request/measure-json.ts";
import type { StoredCheckpoint } from "../../../storage/checkpoint/saver.ts";

/** About 250 MB of heap if all of them are objects. */
const maxPageValues = 4_000_000;
/** About half of the longest string that V8 can build, which a JSON response must fit in. */
const maxPageChars = 250_000_000;

/**
 * Throws `InvalidArgument` with `details.maxLimit`, the page size that fits. It does not return a shorter page, because
 * callers take that for the end of the history. A page of one always fits.
 */
export function decodeHistoryPage(
  page: readonly StoredCheckpoint[],
  decode: (stored: StoredCheckpoint) => ThreadState,
): ThreadState[] {
  let values = 0;
  let chars = 0;
  return page.map((stored, index) => {
    if (values >= maxPageValues || chars >= maxPageChars) {
      const message = `limit: ${page.length} checkpoints of this thread hold more than ${maxPageValues} values or ${maxPageChars} characters. Request at most ${index} at a time.`;
      throw new AgentmaticError("InvalidArgument", message, { details: { field: "limit", maxLimit: index } });
    }
    const state = decode(stored);
    const size = measureJson(
      state.tasks ? [state.values, ...state.tasks.map(({ result = null }) => result)] : state.values,
    );
    values += size.values;
    chars += size.chars;
    return state;
  });
}
