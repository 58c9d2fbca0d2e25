/** Builders for the pauses, wake-ups and messages that the cases of `WaitStore` start from. */

import { dueState, reopenedState } from "../../run/lifecycle/pause-transitions.ts";
import type { RunRecord, RunSpec } from "../../run/run-record.ts";
import type { ConsumedMessage, OutgoingMessage, Pause, WakeRequest } from "../../run/store/wait-store-interface.ts";
import type { Commit, Saver } from "../../storage/checkpoint/saver.ts";
import { assertOk } from "../assert.ts";
import {
  admitAndClaim,
  advanceHead,
  bytes,
  finishOf,
  type HeldClaim,
  nextCommit,
  requireRun,
  text,
} from "./fixtures.ts";

/** The time at which the cases wake runs and send messages. */
export const nowMs = 1_700_000_100_000;

/** Builds a commit that pauses the run. By default the pause holds the thread, and nothing ends it. */
export function pausingCommit(held: HeldClaim, overrides: Partial<Pause> = {}): Commit {
  const pause = { topics: [], scope: "", seen: 0, holdsThread: true, ...overrides };
  return nextCommit(held, { finish: { ...finishOf(held, "interrupted"), pause } });
}

export async function pauseRun(saver: Saver, held: HeldClaim, pause: Partial<Pause> = {}): Promise<void> {
  await storeCommit(saver, held, pausingCommit(held, pause));
}

export async function admitAndPause(
  saver: Saver,
  pause: Partial<Pause> = {},
  spec: Partial<RunSpec> = {},
): Promise<HeldClaim> {
  const held = await admitAndClaim(saver, spec);
  await pauseRun(saver, held, pause);
  return held;
}

export async function consume(saver: Saver, held: HeldClaim, consumed: readonly ConsumedMessage[]): Promise<void> {
  await storeCommit(saver, held, { ...nextCommit(held), consumed });
}

async function storeCommit(saver: Saver, held: HeldClaim, commit: Commit): Promise<void> {
  assertOk(await saver.commit([commit]));
  advanceHead(held, commit);
}

export function wakeRequest(overrides: Partial<WakeRequest> = {}): WakeRequest {
  return { nowMs, limit: 100, coordinator: "waker", scope: "", ...overrides };
}

/** Returns the IDs of the woken runs, sorted. */
export async function wakeRuns(saver: Saver, overrides: Partial<WakeRequest> = {}): Promise<string[]> {
  const { runs } = await saver.waits.wake(wakeRequest(overrides));
  return runs.map(({ record }) => record.spec.runId).sort();
}

/** Builds a message whose data is its key. */
export function message(threadId: string, key: string, overrides: Partial<OutgoingMessage> = {}): OutgoingMessage {
  return { threadId, key, topic: "paid", data: bytes(key), atMs: nowMs, ...overrides };
}

/** Returns the decoded data of the thread's unconsumed messages. */
export async function readMessages(saver: Saver, threadId: string): Promise<unknown[]> {
  return (await saver.waits.readMail(threadId)).messages.map(({ data }) => text(data));
}

/** Makes a paused run due, or reopens one that has ended. Returns whether the store accepted the change. */
export async function storeDue(saver: Saver, run: RunRecord, cancelRequested = false): Promise<boolean> {
  const state = run.state.pause ? dueState(run.state) : reopenedState(run, nowMs);
  return (
    (await saver.waits.replaceRun(run, { state: cancelRequested ? { ...state, cancelRequested } : state })) !==
    undefined
  );
}

export async function readDueMs(saver: Saver, runId: string): Promise<number | undefined> {
  return (await requireRun(saver, runId)).state.pause?.dueMs;
}
