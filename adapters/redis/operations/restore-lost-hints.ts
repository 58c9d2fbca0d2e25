/** Restores the hints of due times after a failover in a cluster. See lua/hint-repair.ts. */

import { advanceRepair, readRepairPage } from "../lua/hint-repair.ts";
import type { StoreContext } from "../store-context.ts";
import { addHint } from "./due-hints.ts";
import { readRecord } from "./runs.ts";

const runsPerPage = 250;

type RepairPage = readonly [server: string, passes: string, cursor: string, members: readonly string[]];

/** Checks one page of runs if a repair is under way. Returns when to call it again at the latest. */
export async function restoreLostHints(store: StoreContext, nowMs: number): Promise<number> {
  const isCluster = store.client.transport.isOneServer === false;
  const page = isCluster && ((await store.onIndex(readRepairPage, [String(runsPerPage)])) as RepairPage | null);
  if (!page) return Number.POSITIVE_INFINITY;
  const [server, passes, cursor, members] = page;
  await Promise.all(members.map((member) => restoreHint(store, member)));
  const next = members.length < runsPerPage ? "" : members.at(-1)!;
  await store.onIndex(advanceRepair, [server, passes, cursor, next]);
  return next === "" ? Number.POSITIVE_INFINITY : nowMs;
}

async function restoreHint(store: StoreContext, member: string): Promise<void> {
  const [runId, threadId] = member.split("\0") as [string, string];
  const pause = (await readRecord(store, runId, threadId, { omitInput: true }))?.record.state.pause;
  if (pause?.dueMs !== undefined) await addHint(store, { runId, threadId, scope: pause.scope, dueMs: pause.dueMs });
}
