import type { RunRecord } from "../../run/run-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";

const limit = 200;

/** Iterates over the store's queued and running records in pages, without their input. */
export async function* eachLivePage(saver: Saver): AsyncGenerator<readonly RunRecord[], void> {
  const query = { statuses: ["queued", "running"], limit, omitInput: true, strict: true } as const;
  for (let page = await saver.listRuns(query); page.length > 0; ) {
    yield page;
    if (page.length < limit) return;
    page = await saver.listRuns({ ...query, after: page.at(-1)!.spec.runId });
  }
}
