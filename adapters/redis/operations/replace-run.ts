/** Replaces a run record in any status. The index entries that its new state needs are written before it, and the others removed after. */

import { isTerminal, type RunRecord } from "../../../src/run/run-record.ts";
import { isInLine } from "../../../src/run/store/in-line.ts";
import type { RunChange, RunRevision } from "../../../src/run/store/wait-store-interface.ts";
import { encodeSpec, encodeState, tokenOf, toRecord } from "../codec/run-records.ts";
import { wakeTokenPrefix } from "../lua/indexes.ts";
import { replaceRun as script } from "../lua/pauses.ts";
import type { StoreContext } from "../store-context.ts";
import { runWithHint } from "./due-hints.ts";
import { unlistIfInLine } from "./line-index.ts";
import { maxEntryAgeMs } from "./run-admission.ts";
import { releaseTokenInBackground } from "./runs.ts";

export async function replaceRun(
  store: StoreContext,
  run: RunRevision,
  { state, spec, active }: RunChange,
): Promise<RunRecord | undefined> {
  const { runId, threadId } = run.spec;
  await store.checkIds({ threadId, runId });
  const args = [
    runId,
    String(run.state.revision),
    encodeState(state, spec?.fromCheckpointId, true),
    active === undefined ? "" : String(Number(active)),
    state.pause?.scope ?? "",
    isInLine(state) ? "1" : "",
    spec ? encodeSpec(spec, store.oldRecords.stamp) : "",
    store.ports.ids.next(),
  ];
  const write = (token: string) => runWithHint(store, script, threadId, [...args, token], state.pause?.dueMs);
  let reply = await write("");
  if (reply[0] === "unlisted") {
    const [, ticket, oldToken] = reply as readonly [string, string, string];
    // A waker that competes for this attempt derives the same token, so the loser leaves none behind.
    const wakeToken = `${wakeTokenPrefix}${ticket}.${state.attempt};`;
    const token =
      state.woken?.attempt === state.attempt && wakeToken !== oldToken
        ? wakeToken
        : `${wakeTokenPrefix}${ticket}r${state.revision};`;
    reply = await whileListed(store, [runId, threadId, token, oldToken], () => write(token));
  }
  const [verdict, found] = reply;
  if (verdict !== "ok") return undefined;
  const record = toRecord(found!);
  store.runThreads.set(runId, threadId);
  store.dueTimes.announce(record.state.pause?.dueMs);
  if (isTerminal(record.state.status)) releaseTokenInBackground(store, runId, threadId, tokenOf(found!));
  await unlistIfInLine(store, record, found!);
  return record;
}

/** Lists a run as live, and then calls `write`, which makes it so. `entry` has the arguments of `relistPaused`. */
export async function whileListed<T>(
  store: StoreContext,
  entry: readonly string[],
  write: () => Promise<T>,
): Promise<T> {
  const startedMs = store.ports.clock.monotonicMs();
  await store.relistings.add(entry);
  const reply = await write();
  // While this process was frozen, the token may have expired, and a listing may have removed the run's entry.
  if (store.ports.clock.monotonicMs() - startedMs > maxEntryAgeMs) await store.relistings.add(entry);
  return reply;
}
