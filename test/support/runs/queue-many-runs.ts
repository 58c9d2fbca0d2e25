import { maxRunsPerQuery } from "../../../src/run/store/run-store-interface.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { admitRun } from "../../../src/testing/conformance/fixtures.ts";

/** Queues more runs on a thread than fit in one `listRuns` page. Their IDs sort before all generated IDs. */
export async function queueManyRuns(saver: Saver, threadId: string): Promise<void> {
  for (let count = 0; count <= maxRunsPerQuery; count++) await admitRun(saver, { threadId, runId: `0.${count}` });
}
