import { AgentmaticError } from "../../../errors.ts";
import { systemPorts } from "../../../ports.ts";
import { importGraph } from "../../../run/lifecycle/claim-only-runs.ts";
import type { Owner } from "../../../run/owner.ts";
import { ThreadRuleStore } from "../../../run/residency/thread-rule-store.ts";
import { isTerminal, type RunRecord } from "../../../run/run-record.ts";
import { maxRunsPerQuery, type RunQuery } from "../../../run/store/run-store-interface.ts";
import { callersOf, distinctOwners, ownersOf } from "../../checkpoint/erasure/callers-for-erasure.ts";
import type { Saver, ThreadHead } from "../../checkpoint/saver.ts";
import { readHeadAndDocuments } from "../thread-metadata-and-signals.ts";
import { readTurnFiles } from "../transfer-turn-files.ts";
import type { ExportRecord } from "./export-record-types.ts";

/** Pages are small enough to fit in memory when each commit or run holds a megabyte. */
const pageSize = 50;
/** The memory budget for a page of runs, estimated from the largest run so far. */
const pageBytes = 8 * 1024 * 1024;

/**
 * Yields a thread's export records. Commits made after the read starts are excluded.
 *
 * @throws `NotFound` if the thread has no commits, `ThreadBusy` if it is only partly imported, or `Conflict` if it is
 * pruned or deleted during the read.
 */
export async function* readThread(saver: Saver, threadId: string): AsyncGenerator<ExportRecord, void> {
  const { head, documents } = await readHeadAndDocuments(saver, threadId);
  const files = await readTurnFiles(saver, threadId);
  if (!head) throw new AgentmaticError("NotFound", `Thread ${threadId} does not exist or has no checkpoints.`);
  const { checkpointId, seq: last, runId } = head;
  // Prefer the thread's rule to its last run's, because it may have been narrowed since that run.
  const threadRule = await new ThreadRuleStore(saver, systemPorts.ids).get(threadId);
  const residency = threadRule ?? (runId === null ? undefined : (await saver.getRun(runId))?.spec.residency);
  const callers = new Set<string>();
  const runOwners: Owner[] = [];
  for await (const run of listThreadRuns(saver, threadId)) {
    assertImportComplete(head, run);
    for (const caller of callersOf(run.spec)) callers.add(caller);
    runOwners.push(...ownersOf(run.spec));
  }
  const callerFields = callers.size > 0 ? { callers: [...callers].sort() } : {};
  const owners = distinctOwners(runOwners);
  yield {
    type: "thread",
    threadId,
    checkpointId,
    ...(residency ? { residency } : {}),
    ...callerFields,
    ...(owners.some(({ user, tenant, caller }) => user || tenant !== undefined || !callers.has(caller!)) && { owners }),
    ...((documents ?? files) && { documents: { ...documents, ...files } }),
  };
  let commits = 0;
  let foundCurrent = checkpointId === null;
  for (let afterSeq = 0; afterSeq < last; ) {
    const page = await saver.commits({ threadId, afterSeq, limit: pageSize });
    for (const commit of page) {
      if (commit.seq > last) break;
      const { hollow, checkpoint } = commit;
      if (!hollow && checkpoint.ns === "" && checkpoint.checkpointId === checkpointId) foundCurrent = true;
      commits++;
      yield { type: "commit", ...commit };
    }
    if (page.length < pageSize) break;
    afterSeq = page.at(-1)!.seq;
  }
  if (!foundCurrent)
    throw new AgentmaticError(
      "Conflict",
      `Thread ${threadId} was pruned or deleted while it was being read. Try again.`,
    );
  yield { type: "end", commits };
}

/** Pages grow while the runs are small, because a store may have to sort all of the thread's runs for each page. */
async function* listThreadRuns(saver: Saver, threadId: string): AsyncGenerator<RunRecord, void> {
  let largest = 1;
  // Skip unreadable runs, because copying is how a thread is rescued from a damaged store.
  for (let query: RunQuery = { threadId, limit: pageSize, strict: false }; ; ) {
    const page = await saver.listRuns(query);
    yield* page;
    if (page.length < query.limit) return;
    for (const { spec } of page) largest = Math.max(largest, spec.input.length + (spec.settings?.length ?? 0));
    const fitting = Math.max(pageSize, Math.floor(pageBytes / largest));
    query = { ...query, after: page.at(-1)!.spec.runId, limit: Math.min(2 * query.limit, fitting, maxRunsPerQuery) };
  }
}

/** Rejects a head that was read in the middle of an import, even if that import has finished since. */
function assertImportComplete(head: ThreadHead, { spec, state }: RunRecord): void {
  if (spec.graph.name !== importGraph.name) return;
  if (head.runId === spec.runId ? state.outcome?.checkpointId === head.checkpointId : isTerminal(state.status)) return;
  throw new AgentmaticError(
    "ThreadBusy",
    `Thread ${spec.threadId} is only partly imported. Wait for import run ${spec.runId} to finish, or retry that import.`,
  );
}
