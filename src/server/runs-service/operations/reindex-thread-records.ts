/**
 * Writes the thread records of 0.2 again, which adds their lists and update times to the index. The store marks such
 * records, so each is written once. A store migration cannot do this, because it has neither encryption keys nor residency rules.
 */

import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import type { ResidencyEnforcer } from "../../../run/residency/residency-enforcer.ts";
import { isUnreadable, retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import { decodeThreadRecord, encodeThreadRecord, threadRecordPrefix } from "../../../run/store/thread-record.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import type { ThreadLister } from "../../../storage/checkpoint/search-index-interface.ts";
import { replaceDocument } from "../../../storage/retention/collections/declared-documents.ts";

interface Dependencies {
  readonly enforcer: ResidencyEnforcer;
  readonly ports: Ports;
}

const batchSize = 32;
const maxWaitMs = 5_000;

/** The pass in progress on each store, and how long requests wait for it. */
const passes = new WeakMap<Saver, Promise<boolean>>();

/** Resolves with false if records are left, because the pass failed or continues in the background. */
export async function reindexThreadRecords(
  store: Saver,
  lister: ThreadLister,
  dependencies: Dependencies,
): Promise<boolean> {
  const running = passes.get(store);
  if (running) return await running;
  const { timers, logger } = dependencies.ports;
  const { promise, resolve } = Promise.withResolvers<boolean>();
  const cancel = timers.after(maxWaitMs, () => resolve(false));
  passes.set(store, promise);
  const finish = (isComplete: boolean) => {
    cancel();
    passes.delete(store);
    resolve(isComplete);
  };
  reindexAll(store, lister, dependencies).then(
    () => finish(true),
    (thrown) => {
      logger.log("warn", "Failed to reindex thread records; the next search continues", {
        code: AgentmaticError.from(thrown).code,
      });
      finish(false);
    },
  );
  return await promise;
}

async function reindexAll(store: Saver, lister: ThreadLister, dependencies: Dependencies): Promise<void> {
  for (let after = ""; ; ) {
    const threadIds = await lister.outdated(after, batchSize);
    await Promise.all(threadIds.map((threadId) => retryOnConflict(() => reindex(store, threadId, dependencies))));
    if (threadIds.length < batchSize) return;
    after = threadIds.at(-1)!;
  }
}

/** Skips a record that this process cannot or may not read, which none of its searches could return. */
async function reindex(store: Saver, threadId: string, { enforcer, ports }: Dependencies): Promise<void> {
  try {
    const document =
      (await enforcer.mayReadRun({ threadId })) && (await store.getDocument(threadRecordPrefix + threadId));
    if (!document) return;
    const write = { ...encodeThreadRecord(threadId, decodeThreadRecord(document)), version: ports.ids.next() };
    await replaceDocument(store, document, write, ports.clock.wallMs());
  } catch (thrown) {
    if (!isUnreadable(thrown)) throw thrown;
  }
}
