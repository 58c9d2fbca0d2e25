/** A store ages each thread separately. These steps make a hosted graph's thread and its companion expire together. */
import { isLangGraphCheckpoint } from "../../checkpoint/langgraph/companion-thread.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { deleteThread, hasRunsOrState } from "../../records/delete-thread.ts";
import { zoned } from "../../run/ids.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { isUnreadable } from "../../run/store/document-scans-and-updates.ts";
import { langgraphPrefix, stateThreadOf, threadOf } from "../../run/store/langgraph-thread-ids.ts";
import { eachRun, maxRunsPerQuery } from "../../run/store/run-store-interface.ts";

/** A worker copies a checkpoint from the companion to its thread well within this time. */
const maxCopyDelayMs = 60_000;

/** A run that is still waiting, or that ended before its first step, has refreshed its thread but not the companion. */
export async function refreshCompanions(saver: Saver, beforeMs: number, nowMs: number): Promise<void> {
  const statuses = ["queued", "running", "failed", "cancelled", "dead"] as const;
  for (const store of zoneStores(saver)) {
    const [first = ""] = await store.threads({
      after: zoned((await store.identity()).zone, langgraphPrefix),
      limit: 1,
    });
    if (threadOf(first) === undefined) continue;
    for await (const { spec, active } of eachRun(store, { statuses, limit: maxRunsPerQuery })) {
      const companion = stateThreadOf(spec.threadId);
      const usedAtMs = active ? nowMs : spec.createdAtMs;
      if (companion && usedAtMs >= beforeMs) await store.touch(companion, usedAtMs);
    }
  }
}

/** If the cutoff fell between a companion's last checkpoint and its copy, the thread would show state that no run can load. */
export async function expireOwnerOfCompanion(
  saver: Saver,
  expiredId: string,
  beforeMs: number,
  ports: Ports,
): Promise<void> {
  const threadId = threadOf(expiredId);
  if (threadId === undefined) return;
  try {
    const { checkpoint } = (await saver.get(threadId, "")) ?? {};
    if (!checkpoint || !isLangGraphCheckpoint(checkpoint)) return;
    const delayMs = (checkpoint.atMs ?? 0) - beforeMs;
    if (delayMs >= 0 && delayMs < maxCopyDelayMs && !(await hasRunsOrState(saver, expiredId)))
      await deleteThread(saver, threadId, { ports });
  } catch (thrown) {
    if (!isUnreadable(thrown) && !AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
  }
}
