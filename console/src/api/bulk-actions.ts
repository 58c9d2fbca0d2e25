/** Acts on many runs through the ordinary calls, so each one is authorized by itself. */
import { Code, ConnectError } from "@connectrpc/connect";
import { client, hasCode, isDisconnected, messageOf } from "./client.ts";
import { type Run, RunErrorSchema } from "./messages.ts";

export interface Progress {
  /** Aborts when the user stops the work. */
  readonly signal: AbortSignal;
  report(done: number, total?: number): void;
}

export type RunSearch = Parameters<typeof client.searchRuns>[0];

export const maxSelectedRuns = 10_000;
const searchPageSize = 200;
/** Leaves two of a browser's six connections to the page. */
const concurrency = 4;
const maxListedFailures = 5;

/** Reads every page of a search, up to `maxSelectedRuns`. */
export async function findAllRuns(request: RunSearch, { signal, report }: Progress): Promise<Run[]> {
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

/** Tries every run before it reports failures. */
export async function callForEach<Target extends { readonly runId: string }>(
  call: (run: Target) => Promise<unknown>,
  runs: readonly Target[],
  { signal, report }: Progress,
): Promise<void> {
  const failures: string[] = [];
  const queue = runs.values();
  let done = 0;
  let fatal: unknown;
  const work = async () => {
    for (const run of queue) {
      if (fatal || signal.aborted) return;
      await call(run).catch((error: unknown) => {
        if (runs.length === 1 || failsEveryCall(error)) fatal = error;
        else failures.push(`${run.runId}: ${messageOf(error)}`);
      });
      if (!fatal) report(++done, runs.length);
    }
  };
  await Promise.all(Array.from({ length: concurrency }, work));
  if (fatal) throw fatal;
  if (done < runs.length) signal.throwIfAborted();
  if (failures.length > 0)
    throw new Error(
      [`${failures.length} of ${runs.length} failed.`, ...failures.slice(0, maxListedFailures)].join("\n"),
    );
}

export function failsEveryCall(error: unknown): boolean {
  // This shares its status code with a missing permission, but concerns one run.
  if (ConnectError.from(error).findDetails(RunErrorSchema)[0]?.code === "ResidencyViolation") return false;
  return isDisconnected(error) || hasCode(error, Code.Unauthenticated) || hasCode(error, Code.PermissionDenied);
}
