/** Reads a thread out of a store, commit by commit. */

import { callersOf } from "../checkpoint/callers.ts";
import type { Saver, ThreadHead } from "../checkpoint/saver.ts";
import { AgentmaticError } from "../errors.ts";
import { systemPorts } from "../ports.ts";
import { ThreadRules } from "../residency/thread-rules.ts";
import { importGraph } from "../run/holder.ts";
import { isTerminal, type RunRecord } from "../run/record.ts";
import { type RunQuery, runQueryMax } from "../run/store.ts";
import type { ThreadPart } from "./part.ts";

/** Commits, or runs, that are read at once: a state of a megabyte each stays within what a process has. */
const pageSize = 50;
/** What a longer page of runs would weigh, were all as large as the largest so far. */
const pageBytes = 8 * 1024 * 1024;

/**
 * The thread as it stands now; what a run adds meanwhile is left out. Throws `NotFound` for a thread without commits,
 * `ThreadBusy` for one that is imported only in part, and `Conflict` where a prune or a deletion came in between.
 */
export async function* readThread(saver: Saver, threadId: string): AsyncGenerator<ThreadPart, void> {
  const head = await saver.head(threadId);
  if (!head) throw new AgentmaticError("NotFound", `thread ${threadId} has no checkpoint`);
  const { checkpointId, seq: last, runId } = head;
  // That of the thread, which may have been narrowed since its last run was accepted.
  const bound = await new ThreadRules(saver, systemPorts.ids).of(threadId);
  const residency = bound ?? (runId === null ? undefined : (await saver.getRun(runId))?.spec.residency);
  const callers = new Set<string>();
  for await (const run of runsOf(saver, threadId)) {
    checkWhole(head, run);
    for (const caller of callersOf(run.spec)) callers.add(caller);
  }
  const whose = callers.size > 0 ? { callers: [...callers].sort() } : {};
  yield { type: "thread", threadId, checkpointId, ...(residency ? { residency } : {}), ...whose };
  let commits = 0;
  let stands = checkpointId === null;
  for (let afterSeq = 0; afterSeq < last; ) {
    const page = await saver.commits({ threadId, afterSeq, limit: pageSize });
    for (const commit of page) {
      if (commit.seq > last) break;
      const { hollow, checkpoint } = commit;
      if (!hollow && checkpoint.ns === "" && checkpoint.checkpointId === checkpointId) stands = true;
      commits++;
      yield { type: "commit", ...commit };
    }
    if (page.length < pageSize) break;
    afterSeq = page.at(-1)!.seq;
  }
  if (!stands) throw new AgentmaticError("Conflict", `thread ${threadId} changed while it was read; read it again`);
  yield { type: "end", commits };
}

/** For each page a store may have to sort all runs of the thread, so pages grow while their runs are small. */
async function* runsOf(saver: Saver, threadId: string): AsyncGenerator<RunRecord, void> {
  let largest = 1;
  // A copy is how a thread is saved from a store in which some record is damaged.
  for (let query: RunQuery = { threadId, limit: pageSize, strict: false }; ; ) {
    const page = await saver.listRuns(query);
    yield* page;
    if (page.length < query.limit) return;
    for (const { spec } of page) largest = Math.max(largest, spec.input.length + (spec.settings?.length ?? 0));
    const fitting = Math.max(pageSize, Math.floor(pageBytes / largest));
    query = { ...query, after: page.at(-1)!.spec.runId, limit: Math.min(2 * query.limit, fitting, runQueryMax) };
  }
}

/** An import may also have come to its end since the head was read. */
function checkWhole(head: ThreadHead, { spec, state }: RunRecord): void {
  if (spec.graph.name !== importGraph.name) return;
  if (head.runId === spec.runId ? state.outcome?.checkpointId === head.checkpointId : isTerminal(state.status)) return;
  throw new AgentmaticError(
    "ThreadBusy",
    `thread ${spec.threadId}: its import, run ${spec.runId}, has written only a part`,
  );
}
