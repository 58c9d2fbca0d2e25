import type { RunRecord } from "../../../run/run-record.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { listEntries, readHolders } from "./line-documents.ts";

const readsAtOnce = 16;

/** Returns the records, without their input, of a key's holder and then of its waiting runs. Some may have just ended. */
export async function listKeyRuns(saver: Saver, line: string): Promise<RunRecord[]> {
  // An entry becomes a holder, and never the other way round, so reading in this order misses none.
  const waiting = (await listEntries(saver, line)).map(({ id }) => id);
  const ids = [...new Set([...(await readHolders(saver, line)), ...waiting])];
  const runs: RunRecord[] = [];
  while (ids.length > 0) {
    const read = await Promise.all(ids.splice(0, readsAtOnce).map((id) => saver.getRun(id, { omitInput: true })));
    runs.push(...read.filter((run) => run !== undefined));
  }
  return runs;
}
