/** Pages through the checkpoints of a thread in the source database. */

export const rowsPerPage = 100;

/** A page of this many keys takes a few megabytes. */
export const keysPerPage = 20_000;

export type CheckpointKey = readonly [checkpointId: string, ns: string];

/**
 * Yields a thread's checkpoint keys in batches of `rowsPerPage`. `read` must return up to `keysPerPage` keys in order.
 * LangGraph's tables have no index in time order, so each `read` scans the whole thread; large key pages keep such
 * scans rare.
 */
export async function* keyPages(
  read: (after: CheckpointKey) => Promise<readonly CheckpointKey[]>,
): AsyncGenerator<readonly CheckpointKey[], void> {
  for (let after: CheckpointKey = ["", ""]; ; ) {
    const keys = await read(after);
    for (let at = 0; at < keys.length; at += rowsPerPage) yield keys.slice(at, at + rowsPerPage);
    if (keys.length < keysPerPage) return;
    after = keys.at(-1)!;
  }
}
