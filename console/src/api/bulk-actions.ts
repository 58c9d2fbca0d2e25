/** Acts on many runs through the ordinary calls, so each one is authorized by itself. */
import { Code, ConnectError } from "@connectrpc/connect";
import { client, hasCode, isDisconnected, messageOf } from "./client.ts";
import { type Run, RunErrorSchema } from "./messages.ts";

export interface Progress {
  /** Aborts when the user stops the work. */
  readonly signal: AbortSignal;
  report(done: number, total?: number): void;
}

export const maxSelectedRuns = 10_000;
const searchPageSize = 200;
/** Leaves two of a browser's six connections to the page. */
const concurrency = 4;
const maxListedFailures = 5;

/** Reads every page of a search, up to `maxSelectedRuns`. */
export async function findAllRuns(
  request: Parameters<typeof client.searchRuns>[0],
  { signal, report }: Progress,
): Promise<Run[]> {
  const found = new Map<string, Run>();
  let after = "";
  do {
    const page = await client.searchRuns({ ...request, after, limit: searchPageSize }, { signal });
    for (const run of page.runs) found.set(run.runId, run);
    report(found.size);
    after = page.next;
  } while (after && found.size < maxSelectedRuns);
  return [...found.values()].slice(0, maxSelectedRuns);
}

/** Leaves children to their parent. Otherwise a retry would also repeat a child whose failure the parent has handled. */
export function omitChildrenOfSelected(runs: readonly Run[]): Run[] {
  const selectedIds = new Set(runs.map(({ runId }) => runId));
  return runs.filter(({ parentRunId }) => !selectedIds.has(parentRunId));
}

/** Tries every run before it reports failures. Neither a retry nor a cancellation affects a run twice, unless it has failed again. */
export async function callForEach(
  call: (runId: string) => Promise<unknown>,
  runs: readonly Run[],
  { signal, report }: Progress,
): Promise<void> {
  const failures: string[] = [];
  const queue = runs.values();
  let done = 0;
  let fatal: unknown;
  const work = async () => {
    for (const { runId } of queue) {
      if (fatal || signal.aborted) return;
      await call(runId).catch((error: unknown) => {
        if (runs.length === 1 || failsEveryCall(error)) fatal = error;
        else failures.push(`${runId}: ${messageOf(error)}`);
      });
      if (!fatal) report(++done, runs.length);
    }
  };
  await Promise.all(Array.from({ length: concurrency }, work));
  if (fatal) throw fatal;
  signal.throwIfAborted();
  if (failures.length > 0)
    throw new Error(
      [`${failures.length} of ${runs.length} failed.`, ...failures.slice(0, maxListedFailures)].join("\n"),
    );
}

function failsEveryCall(error: unknown): boolean {
  // This shares its status code with a missing permission, but concerns one run.
  if (ConnectError.from(error).findDetails(RunErrorSchema)[0]?.code === "ResidencyViolation") return false;
  return isDisconnected(error) || hasCode(error, Code.Unauthenticated) || hasCode(error, Code.PermissionDenied);
}
