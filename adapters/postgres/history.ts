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
import { answerMarginMs } from "./client.ts";
import { gaveWay, largeLimitMs } from "./deletion.ts";
import { checkText, wholeMs } from "./literals.ts";
import { hourMs } from "./migrations.ts";
import { indexOf, take, whileSeen } from "./removal.ts";
import { toCommits } from "./rows.ts";
import { againMax, getRun } from "./runs.ts";
import type { Store } from "./store.ts";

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
  let lost = false;
  const onLost = () => {
    lost = true;
  };
  for (let tries = 0; tries < againMax; tries++) {
    const [row] = await store.client.run(store.statements.deleteThread, [threadId, before], { onLost });
    const [verdict = "gone", activeRun = null] = row ?? [];
    if (verdict === "again") continue;
    if (verdict === "large") {
      if (await removeLarge(store, threadId, before, onLost)) return { verdict: "ok", activeRun: null };
      continue;
    }
    // Where an answer was lost it may be gone since the first try.
    const settled = verdict === "gone" && lost ? "ok" : verdict;
    return { verdict: settled as Removed["verdict"], activeRun: activeRun as string | null };
  }
  throw new AgentmaticError("Unavailable", `thread ${threadId}: others changed it ${againMax} times meanwhile`);
}

/** False where it gave way to somebody; the short statement then says to whom. */
async function removeLarge(
  store: Store,
  threadId: string,
  before: number | null,
  onLost: () => void,
): Promise<boolean> {
  const options = { aside: true, limitMs: largeLimitMs + answerMarginMs, onLost };
  try {
    await store.client.run(store.statements.deleteLarge(threadId, before), [], options);
    return true;
  } catch (error) {
    if (AgentmaticError.is(error) && error.details.sqlstate === gaveWay) return false;
    throw error;
  }
}
