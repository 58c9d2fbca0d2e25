/**
 * Wakes the runs that are due. For each hint, it reads the run, lists it as live, wakes it and removes the hint, in that order. A crash
 * at any point therefore leaves a run that is still hinted, or one that recovery finds.
 */

import { isClaimable, wokenState } from "../../../src/run/lifecycle/pause-transitions.ts";
import {
  maxRunsPerWake,
  type WakeRequest,
  type Woken,
  type WokenRun,
} from "../../../src/run/store/wait-store-interface.ts";
import { checkLimit } from "../../../src/storage/checkpoint/store-errors.ts";
import { decodeClaim } from "../codec/commits.ts";
import { decodeState, encodeState, toRecord } from "../codec/run-records.ts";
import { checkClaimer, checkText } from "../codec/validate-values.ts";
import type { Reply } from "../connection/transport-interface.ts";
import { wakeTokenPrefix } from "../lua/indexes.ts";
import * as scripts from "../lua/pauses.ts";
import type { StoreContext } from "../store-context.ts";
import { correctHint, type ListedHint, listDueHints } from "./due-hints.ts";
import { whileListed } from "./replace-run.ts";
import { restoreLostHints } from "./restore-lost-hints.ts";

/** Limits the hints per script, because a script blocks the server. */
const maxPageSize = 250;

/** What became of a hint: a woken run, or the time at which the hint is next due. */
type HintResult = WokenRun | number;

export async function wake(store: StoreContext, request: WakeRequest): Promise<Woken> {
  const { limit, nowMs, scope, claimer } = request;
  checkLimit(limit, maxRunsPerWake);
  checkText("scope", scope);
  if (claimer) checkClaimer(claimer);
  await store.ready();
  const runs: WokenRun[] = [];
  const errors: unknown[] = [];
  let nextDueMs = Number.POSITIVE_INFINITY;
  try {
    nextDueMs = await restoreLostHints(store, nowMs);
  } catch (error) {
    errors.push(error);
  }
  try {
    for (let after = "", listed = 0; ; ) {
      // Pages grow with the hints that were passed over, so that many busy threads do not take many round trips.
      const count = Math.min(maxPageSize, Math.max(limit - runs.length, listed));
      const page = await listDueHints(store, request, after, count);
      for (const result of await wakePage(store, request, page.hints, limit - runs.length, errors)) {
        if (typeof result === "number") nextDueMs = Math.min(nextDueMs, result);
        else runs.push(result);
      }
      if (runs.length === limit || page.nextDueMs > nowMs || page.hints.length < count) {
        nextDueMs = Math.min(nextDueMs, page.nextDueMs);
        break;
      }
      after = page.hints.at(-1)!.cursor;
      listed += count;
    }
  } catch (error) {
    errors.push(error);
    nextDueMs = 0;
  }
  // The caller must get the runs that were woken, even if another thread's server is down.
  if (runs.length === 0 && errors.length > 0) throw errors[0];
  return { runs, nextDueMs };
}

/** Wakes at most `room` of the hinted runs. A hint whose request fails stays due, and adds to `errors`. */
async function wakePage(
  store: StoreContext,
  request: WakeRequest,
  hints: readonly ListedHint[],
  room: number,
  errors: unknown[],
): Promise<readonly HintResult[]> {
  const keepHint = (hint: ListedHint) => (error: unknown) => {
    errors.push(error);
    return hint.dueMs;
  };
  const checked = await Promise.all(hints.map((hint) => checkHint(store, request, hint).catch(keepHint(hint))));
  let taken = 0;
  return Promise.all(
    hints.map((hint, at) => {
      const found = checked[at]!;
      if (typeof found === "number") return found;
      return taken++ < room ? wakeRun(store, request, hint, found).catch(keepHint(hint)) : hint.dueMs;
    }),
  );
}

type DueRun = ReturnType<typeof decodeState>;

/** Returns the run if it can be woken. Otherwise it corrects a stale hint, and returns the time at which the hint is next due. */
async function checkHint(
  store: StoreContext,
  { scope, nowMs }: WakeRequest,
  hint: ListedHint,
): Promise<DueRun | number> {
  const args = [hint.runId, hint.epoch, hint.permit, hint.hasExpired ? "1" : ""];
  const reply = await store.onThread(scripts.checkHint, hint.threadId, args, { trafficClass: "reads" });
  const [stored, isBusy, isPending] = reply as readonly (string | null)[];
  const run = stored ? decodeState(stored) : undefined;
  const pause = run?.state.pause;
  const dueMs = pause?.scope === scope ? pause.dueMs! : Number.POSITIVE_INFINITY;
  if (run && dueMs <= nowMs) return isBusy ? hint.dueMs : run;
  if (isPending) return hint.dueMs;
  await correctHint(store, hint, pause);
  return dueMs;
}

async function wakeRun(store: StoreContext, request: WakeRequest, hint: ListedHint, run: DueRun): Promise<HintResult> {
  const { runId, threadId, permit } = hint;
  const { state, ticket } = run;
  const next = wokenState(state, request.coordinator, request.nowMs);
  const claimer = request.claimer && isClaimable(state, request.claimer.names) ? request.claimer : undefined;
  // Competing wakers derive the same token, so the losers leave none behind. The semicolon keeps it from being a prefix of another.
  const token = `${wakeTokenPrefix}${ticket}.${next.attempt};`;
  const args = [runId, ticket, String(state.revision), encodeState(next), token, permit, store.ports.ids.next()];
  if (claimer) args.push(claimer.owner, claimer.nonce);

  const write = () => store.onThread(scripts.wake, threadId, args);
  const reply = (await whileListed(store, [runId, threadId, token, run.token], write)) as readonly Reply[] | null;
  if (!reply) return hint.dueMs;
  store.runThreads.set(runId, threadId);
  await correctHint(store, hint);
  return { record: toRecord(reply[0]!), ...(claimer && { claim: decodeClaim(threadId, claimer.nonce, reply[1]!) }) };
}
