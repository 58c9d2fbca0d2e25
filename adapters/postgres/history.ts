/** The store's half that looks after threads' histories: pages of them, and what goes of them. */

import { compareCodePoints } from "../../src/checkpoint/order.ts";
import { checkPrune, planPrune, planRunRemoval } from "../../src/checkpoint/prune.ts";
import { checkIdle, checkLimit } from "../../src/checkpoint/refusals.ts";
import {
  type CommitsQuery,
  checkpointQueryMax,
  type ExpireRequest,
  type PruneRequest,
  type StoredCommit,
  type ThreadsQuery,
  threadQueryMax,
} from "../../src/checkpoint/saver.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { checkText, wholeMs } from "./literals.ts";
import { hourMs } from "./migrations.ts";
import { asSeen, indexOf, take, whileSeen } from "./removal.ts";
import { toCommits } from "./rows.ts";
import { againMax, getRun } from "./runs.ts";
import type { Store } from "./store.ts";

/** A thread with more checkpoints, or more runs, is deleted in several statements. */
const rowsMax = 2_000;
/** Runs' records that one statement takes. */
const runsMax = 1_000;
/** Threads that `expire` deletes at the same time. */
const expireLanes = 4;

export async function commits(
  store: Store,
  { threadId, afterSeq, limit }: CommitsQuery,
): Promise<readonly StoredCommit[]> {
  await store.checkIds({ threadId });
  checkLimit(limit, checkpointQueryMax);
  return toCommits(await store.client.run(store.statements.commits, [threadId, afterSeq, limit]));
}

export async function threads(store: Store, { after = "", limit }: ThreadsQuery): Promise<readonly string[]> {
  checkLimit(limit, threadQueryMax);
  checkText("after", after);
  await store.ready();
  const rows = await store.client.run(store.statements.threads, [after, limit]);
  return rows.map(([threadId]) => String(threadId));
}

export async function prune(store: Store, request: PruneRequest): Promise<number> {
  const { threadId } = request;
  await store.checkIds({ threadId });
  checkPrune(request);
  let gone = 0;
  const count = (more: number) => {
    gone += more;
  };
  await whileSeen(store, threadId, async (standing) => {
    const rows = await indexOf(store, threadId);
    const plan = planPrune(rows, standing.checkpointId, request);
    return take(store, threadId, standing, rows, plan, { count });
  });
  return gone;
}

export async function deleteRun(store: Store, runId: string): Promise<void> {
  const threadId = (await getRun(store, runId))?.spec.threadId;
  if (threadId === undefined) return;
  const isGone = async () => (await getRun(store, runId))?.spec.threadId !== threadId;
  try {
    await whileSeen(store, threadId, async (standing) => {
      if (await isGone()) return true;
      const rows = await indexOf(store, threadId);
      return take(store, threadId, standing, rows, planRunRemoval(rows, standing.checkpointId, runId), { runId });
    });
  } catch (error) {
    // A busy thread is no matter where others have deleted the run meanwhile.
    if (!(AgentmaticError.is(error, "ThreadBusy") && (await isGone()))) throw error;
  }
}

export async function touch(store: Store, threadId: string, atMs: number): Promise<void> {
  await store.checkIds({ threadId });
  const at = wholeMs(atMs);
  await store.client.run(store.statements.touch, [threadId, at, Math.floor(at / hourMs)]);
}

export async function expire(store: Store, { beforeMs, limit }: ExpireRequest): Promise<readonly string[]> {
  checkLimit(limit, threadQueryMax);
  await store.ready();
  // Times are whole: what lies before this one lies before the next whole one.
  const before = wholeMs(Math.ceil(beforeMs));
  const rows = await store.client.run(store.statements.idle, [before, Math.floor(before / hourMs), limit]);
  const idle = rows.map(([threadId]) => String(threadId)).sort(compareCodePoints);
  const gone = new Set<string>();
  const queue = idle.values();
  const lane = async () => {
    for (const threadId of queue) if ((await remove(store, threadId, before)).verdict === "ok") gone.add(threadId);
  };
  await Promise.all(Array.from({ length: expireLanes }, lane));
  return idle.filter((threadId) => gone.has(threadId));
}

export async function deleteThread(store: Store, threadId: string): Promise<void> {
  await store.checkIds({ threadId });
  const { verdict, activeRun } = await remove(store, threadId, null);
  if (verdict === "busy") checkIdle(threadId, activeRun);
}

interface Removed {
  /** `gone` where it was not there. */
  readonly verdict: "ok" | "busy" | "used" | "gone";
  readonly activeRun: string | null;
}

/** `before`: only where it was not used since. */
async function remove(store: Store, threadId: string, before: number | null): Promise<Removed> {
  let most = rowsMax;
  let lost = false;
  const onLost = () => {
    lost = true;
  };
  for (let tries = 0; tries < againMax; tries++) {
    const [row] = await store.client.run(store.statements.deleteThread, [threadId, before, most], { onLost });
    const [verdict = "gone", activeRun = null] = row ?? [];
    if (verdict === "again") continue;
    if (verdict === "large") {
      await thin(store, threadId, before);
      most = Number.MAX_SAFE_INTEGER - 1;
      continue;
    }
    // Where an answer was lost it may be gone since the first try.
    const settled = verdict === "gone" && lost ? "ok" : verdict;
    return { verdict: settled as Removed["verdict"], activeRun: activeRun as string | null };
  }
  throw new AgentmaticError("Unavailable", `thread ${threadId}: others changed it ${againMax} times meanwhile`);
}

/**
 * Leaves so little of a thread which is to be deleted that one statement can: its runs' records go, oldest first, then
 * all but the checkpoints that it stands on. Left so by a crash it is a thread with a short history.
 */
async function thin(store: Store, threadId: string, before: number | null): Promise<void> {
  try {
    await whileSeen(store, threadId, async (standing) => {
      if (before !== null && standing.touchedMs >= before) return true;
      for (let gone: number | false = runsMax; gone === runsMax; ) {
        gone = await asSeen(store, store.statements.removeRuns, threadId, standing, [runsMax]);
        if (gone === false) return false;
      }
      const rows = await indexOf(store, threadId);
      return take(store, threadId, standing, rows, planPrune(rows, standing.checkpointId, {}));
    });
  } catch (error) {
    // The deletion itself tells of the run that is in the way.
    if (!AgentmaticError.is(error, "ThreadBusy")) throw error;
  }
}
