/** A wait, an answer or a retry continues a run under a new ID. The console shows each such chain as one run. */
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { client } from "./client.ts";
import { chainIdOf, isRejectedAnswer, isUnfinished, type Run, RunStatus, toMs } from "./messages.ts";

/** How many of a thread's runs are searched for the earlier part of a chain. */
const maxEarlierRuns = 50;
/** A worker validates an answer as soon as it starts. A later rejection appears with the question. */
const validationTimeoutMs = 2_000;

/** Keeps the runs that nothing has continued, and adds what they are waiting for. */
export async function selectLatestRuns(runs: readonly Run[]): Promise<Run[]> {
  const newest = new Map<string, Run>();
  for (const run of runs) if (!newest.has(chainIdOf(run))) newest.set(chainIdOf(run), run);
  const latest = await Promise.all([...newest.values()].map(readLatestRun));
  return runs.flatMap(({ runId }) => latest.find((run) => run.runId === runId) ?? []);
}

/** Returns the runs that led to this one, oldest first. If there are too many, only the first and the latest. */
export async function readEarlierRuns(run: Run, signal: AbortSignal): Promise<{ runs: Run[]; isPartial: boolean }> {
  const { runId, threadId, submittedRunId } = run;
  if (!submittedRunId) return { runs: [], isPartial: false };
  const filter = { threadId, until: timestampFromMs(toMs(run.createdAt) + 1) };
  const runs = (await client.searchRuns({ filter, limit: maxEarlierRuns + 1 }, { signal })).runs
    .filter((other) => other.runId !== runId && chainIdOf(other) === submittedRunId && !isRejectedAnswer(other))
    .reverse();
  if (runs.some((other) => other.runId === submittedRunId)) return { runs, isPartial: false };
  // Retention may have deleted the first run.
  const first = (await client.get({ runId: submittedRunId }, { signal }).catch(() => undefined))?.run;
  return { runs: first ? [first, ...runs] : runs, isPartial: true };
}

/** Sends an answer, and throws if it is rejected. */
export async function sendAnswer(request: Parameters<typeof client.resume>[0]): Promise<Run> {
  const run = (await client.resume(request)).run!;
  const waiting = client.wait({ runId: run.runId, omitOutput: true }, { timeoutMs: validationTimeoutMs });
  const ended = (await waiting.catch(() => undefined))?.result?.run;
  if (ended && isRejectedAnswer(ended)) throw new Error(ended.error?.message);
  return run;
}

async function readLatestRun(run: Run): Promise<Run> {
  if (isUnfinished(run) || run.status === RunStatus.SUCCEEDED) return run;
  // Retention may have deleted the first run.
  const found = await client.get({ runId: chainIdOf(run), follow: true }).catch(() => undefined);
  return found?.run ?? run;
}
