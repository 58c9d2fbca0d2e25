/**
 * Pauses one client in the middle of an operation while others continue, then checks that the results are linearizable.
 */

import { initialState } from "../../../src/run/lifecycle/state-transitions.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { captureResult, prepareThreads, serializeResult, spec } from "../../e2e/faults/saver-operations.ts";
import { Gate, type PausingStore } from "./pausable-stores.ts";
import { elsewhere, type Move, type MoveContext, type Scenario } from "./pause-scenarios.ts";

/** What happens to the paused client: it resumes, another client retries in its place, or both. */
export type Fate = "resumes" | "crashes" | "resumes after retry";

export interface TrialPlan {
  readonly scenario: Scenario;
  readonly pausedMove: Move;
  /** The calls that another client makes during the pause, up to the first error. */
  readonly otherMoves: readonly Move[];
  readonly fate: Fate;
  /** True if the paused client created the thread and has it cached. */
  readonly warmCache: boolean;
}

export function titleOf({ scenario, pausedMove, otherMoves, fate, warmCache }: TrialPlan): string {
  const others = otherMoves.map(({ name }) => name).join(", ");
  return `${scenario.thread}: ${pausedMove.name} | ${others} | ${fate}${warmCache ? "" : ", cold cache"}`;
}

const referencePrefix = prefixOf(0);

export function prefixOf(trial: number): string {
  return `${String(trial).padStart(7, "0")}-`;
}

/**
 * Returns "" on success, a diff against the closest valid outcome on failure, or undefined if the call ended before the
 * pause.
 */
export async function runTrial(
  plan: TrialPlan,
  store: PausingStore,
  prefix: string,
  after: number,
): Promise<string | undefined> {
  const { scenario, pausedMove, otherMoves, fate, warmCache } = plan;
  const gate = new Gate();
  const [slow, quick, last] = [store.open(gate), store.open(), store.open()];
  await prepareThreads(warmCache ? slow : quick, prefix, [scenario.thread]);
  for (const saver of [slow, quick, last]) await saver.head("any");
  const { reached, open } = gate.close(after, fate === "crashes");
  let finished = false;
  const pausedResult = performMove(pausedMove, slow, prefix).finally(() => {
    finished = true;
  });
  await Promise.race([reached, pausedResult]);
  if (finished) return undefined;
  const results: string[] = [];
  const performed: Move[] = [];
  const perform = async (move: Move, saver: Saver) => {
    results.push(await performMove(move, saver, prefix));
    performed.push(move);
  };
  for (const move of otherMoves) {
    await perform(move, quick);
    if (results.at(-1)!.startsWith("throws")) break;
  }
  if (fate !== "resumes") await perform(pausedMove, last);
  if (fate !== "crashes") {
    open();
    results.push(await pausedResult);
  }
  results.push(await snapshotStore(last, prefix, scenario));
  const found = results.map((text) => text.replaceAll(prefix, referencePrefix));
  const allowed = await allowedOutcomes(plan, performed);
  return allowed.some((candidate) => candidate.every((text, at) => text === found[at]))
    ? ""
    : formatDiff(found, allowed);
}

async function allowedOutcomes(
  { scenario, pausedMove, fate }: TrialPlan,
  performed: readonly Move[],
): Promise<string[][]> {
  const found: string[][] = [];
  for (let at = fate === "crashes" ? -1 : 0; at <= performed.length; at++) {
    const saver = new MemorySaver();
    await prepareThreads(saver, referencePrefix, [scenario.thread]);
    const results: string[] = [];
    let pausedResult = "";
    for (const [index, move] of [...performed, undefined].entries()) {
      if (index === at) pausedResult = await performMove(pausedMove, saver, referencePrefix);
      if (move) results.push(await performMove(move, saver, referencePrefix));
    }
    found.push([
      ...results,
      ...(fate === "crashes" ? [] : [pausedResult]),
      await snapshotStore(saver, referencePrefix, scenario),
    ]);
  }
  return found;
}

/** Ignores `created`, since either client may complete an admission. */
async function performMove(move: Move, saver: Saver, prefix: string): Promise<string> {
  const context: MoveContext = { saver, prefix, initialRecord: (run) => recordOf(prefix, run) };
  return (await captureResult(move.act(context))).replace(/"created":(true|false),/, "");
}

/** Returns the record that `prepareThreads` creates. */
async function recordOf(prefix: string, run: string) {
  const saver = new MemorySaver();
  await prepareThreads(saver, prefix, ["queued", "busy", "idle"]);
  const found = await saver.getRun(`${prefix}${run}`);
  return found ?? { spec: spec(prefix, run, "new"), state: initialState("c1"), ticket: 1, active: true, headSeq: 0 };
}

/** Snapshots the threads and the run index, and checks that active runs can be claimed. */
async function snapshotStore(saver: Saver, prefix: string, { thread }: Scenario): Promise<string> {
  const snapshot: unknown[] = [];
  for (const threadId of [thread, elsewhere].map((name) => `${prefix}${name}`)) {
    // An interrupted prune may leave extra values in pruned commits. The next prune removes them.
    const commits = (await saver.commits({ threadId, afterSeq: 0, limit: 100 })).filter(({ hollow }) => !hollow);
    const runs = await saver.listRuns({ threadId, limit: 100 });
    snapshot.push(await saver.head(threadId), commits, await saver.list({ threadId, limit: 100 }), runs);
  }
  const live = await saver.listRuns({ statuses: ["queued", "running"], after: prefix, limit: 5 });
  const trialRuns = live.filter((record) => record.spec.runId.startsWith(prefix));
  const claims: unknown[] = [];
  for (const { spec: runSpec, state } of trialRuns.filter(({ active }) => active)) {
    const { threadId, runId } = runSpec;
    const claim = { threadId, runId, attempt: state.attempt, owner: "last", nonce: `last-${runId}`.padEnd(22, ".") };
    claims.push(await saver.claim(claim));
  }
  return serializeResult([snapshot, trialRuns, claims]);
}

/** How much text to show around the first difference. */
const shownChars = 300;

function formatDiff(found: readonly string[], allowed: readonly (readonly string[])[]): string {
  const similarity = (candidate: readonly string[]) =>
    candidate.reduce((sum, text, at) => sum + commonPrefixLength(text, found[at]!), 0);
  const nearest = allowed.toSorted((a, b) => similarity(b) - similarity(a))[0]!;
  const lines = found.flatMap((text, at) => {
    const expected = nearest[at]!;
    if (text === expected) return [`  as expected: ${text.slice(0, 80)}`];
    const from = Math.max(0, commonPrefixLength(text, expected) - 100);
    return [
      `  received …${text.slice(from, from + shownChars)}`,
      `  expected …${expected.slice(from, from + shownChars)}`,
    ];
  });
  return lines.join("\n");
}

/** Returns the length of the common prefix, as a measure of similarity. */
function commonPrefixLength(candidate: string, other: string): number {
  let at = 0;
  while (at < candidate.length && candidate[at] === other[at]) at += 1;
  return at;
}
