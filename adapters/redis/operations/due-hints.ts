/** Reads and writes the index of due times. See lua/due-hints.ts for its rules. */

import { AgentmaticError } from "../../../src/errors.ts";
import type { StoredPause } from "../../../src/run/run-record.ts";
import type { Reply } from "../connection/transport-interface.ts";
import * as scripts from "../lua/due-hints.ts";
import type { StoreContext } from "../store-context.ts";

/** How many times a write starts again after a waker has revoked its permit. */
const maxAttempts = 20;

interface Hint {
  readonly runId: string;
  readonly threadId: string;
  readonly dueMs: number;
}

/** A pausing commit gives its `epoch`, and any other write its `permit`. */
interface NewHint extends Hint {
  readonly scope: string;
  readonly epoch?: number;
  readonly permit?: string;
}

export interface ListedHint extends Hint {
  readonly cursor: string;
  /** The stored form, which a correction compares. */
  readonly stored: string;
  readonly epoch: string;
  readonly permit: string;
  readonly hasExpired: boolean;
}

export async function addHint(store: StoreContext, hint: NewHint): Promise<void> {
  const { runId, threadId, scope, dueMs, epoch = 0, permit = "0" } = hint;
  await store.newHints.add([runId, threadId, scope, encodeTime(dueMs), String(epoch), permit]);
}

/** Runs a script that may make a run due, and adds the hint that it asks for. The script's first argument is the proof of that hint. */
export async function runWithHint(
  store: StoreContext,
  script: string,
  threadId: string,
  args: readonly string[],
  dueMs = 0,
): Promise<readonly Reply[]> {
  let proof = "";
  for (let tries = 0; tries < maxAttempts; tries++) {
    const reply = (await store.onThread(script, threadId, [proof, ...args])) as readonly Reply[];
    if (reply[0] !== "unhinted") {
      if (proof !== "") store.dueTimes.announce(dueMs);
      return reply;
    }
    const [, expected, runId, scope, permit] = reply as readonly [string, string, string, string, string];
    await addHint(store, { runId, threadId, scope, dueMs, permit });
    proof = expected;
  }
  throw new AgentmaticError(
    "Unavailable",
    `Could not make a run of thread ${threadId} due after ${maxAttempts} attempts because of concurrent changes. Retry later.`,
  );
}

type HintsReply = readonly [rows: readonly (readonly [string, string, string, string, string])[], nextDueMs: string];

/** Returns a page of the hints that are due, and the time of the first hint after them. */
export async function listDueHints(
  store: StoreContext,
  { scope, nowMs }: { readonly scope: string; readonly nowMs: number },
  after: string,
  count: number,
): Promise<{ readonly hints: readonly ListedHint[]; readonly nextDueMs: number }> {
  const args = [scope, encodeTime(nowMs), after, String(count)];
  const [rows, next] = (await store.onIndex(scripts.listHints, args, { trafficClass: "reads" })) as HintsReply;
  const hints = rows.map(([cursor, stored, epoch, permit, expired]) => {
    const [, dueMs, runId, threadId] = cursor.split("\0") as [string, string, string, string];
    return { runId, threadId, dueMs: Number(dueMs), cursor, stored, epoch, permit, hasExpired: expired === "1" };
  });
  return { hints, nextDueMs: next === "" ? Number.POSITIVE_INFINITY : Number(next) };
}

/** Moves a hint to the due time of `pause`, or removes it. Never rejects, because the next waker that lists the hint repeats this. */
export async function correctHint(store: StoreContext, hint: ListedHint, pause?: StoredPause): Promise<void> {
  const dueMs = pause?.dueMs === undefined ? "" : encodeTime(pause.dueMs);
  await store.hintCorrections.add([hint.runId, hint.threadId, hint.stored, pause?.scope ?? "", dueMs]).catch(() => {});
}

/** The index sorts times as 16 digits. A value that did not fit would fail every hint in its batch. */
function encodeTime(timeMs: number): string {
  return String(timeMs > 0 ? Math.min(Math.floor(timeMs), Number.MAX_SAFE_INTEGER) : 0);
}
