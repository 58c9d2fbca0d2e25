/**
 * Taking a thread for a LangGraph.js invoke. A claim needs a run of ours, so each claim admits one that no worker has.
 *
 * LangGraph tells a checkpointer nothing of an invoke's end, so whether another invoke is still alive cannot be known, and
 * a lease would only be a guess. What decides is what was read: an invoke may take the thread as long as it stands where
 * the invoke has seen it, and from then on every older invoke is fenced out by the store.
 */
import { encodeValue } from "../../src/checkpoint/codec.ts";
import type { Claim, Saver, ThreadHead } from "../../src/checkpoint/saver.ts";
import { AgentmaticError, errorValue } from "../../src/errors.ts";
import { type Ports, sleep } from "../../src/ports.ts";
import { ThreadRules } from "../../src/residency/thread-rules.ts";
import { invokeGraph } from "../../src/run/holder.ts";
import { zoned, zoneOf } from "../../src/run/ids.ts";
import { changeRecord } from "../../src/run/ledger.ts";
import { isTerminal, type ResidencyRule, type RunRecord } from "../../src/run/record.ts";
import { makeSpec } from "../../src/run/spec.ts";
import { activeRun, liveRuns } from "../../src/run/store.ts";
import { end } from "../../src/run/transitions.ts";
import { StillWatch } from "../../src/run/watch.ts";
import { prefix } from "./names.ts";

/**
 * Where a writer has seen its thread. `read`: at the last commit when an invoke began; `commit`: at its own last one;
 * `checkpoint`: an edit, at the current one of a namespace; `any`: a fork.
 */
export type Seen =
  | { readonly at: "checkpoint"; readonly ns: string; readonly checkpointId: string | null }
  | { readonly at: "read" | "commit"; readonly commitId: string | null }
  | { readonly at: "any" };

/** A claim that has written nothing yet is about to: for so long it is waited for. */
export const settleMs = 2_000;
const pollMs = 10;

export interface ClaimOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  /** As stored. */
  readonly threadId: string;
  readonly owner: string;
  /** In front of the run's id, behind the prefix: whose invoke this is. */
  readonly label?: string;
  readonly residency?: ResidencyRule;
}

/** Throws `FencedOut` where the thread has moved on, `ThreadBusy` where a run of another kind has it. */
export async function claimThread(options: ClaimOptions, seen: Seen): Promise<Claim> {
  const { saver, ports, threadId, owner, label, residency } = options;
  const name = label === undefined ? ports.ids.next() : `${label}/${ports.ids.next()}`;
  const runId = zoned(zoneOf(threadId), `${prefix}${name}`);
  const input = encodeValue(null, "input");
  // LangGraph's thread is another one than that of the run, and bound like it.
  const rule = await new ThreadRules(saver, ports.ids).narrow(threadId, undefined, residency);
  const context = rule ? { context: { residency: rule } } : {};
  const fields = {
    runId,
    threadId,
    graph: invokeGraph,
    kind: "update",
    input,
    maxSteps: 1,
    maxAttempts: 1,
    ...context,
  } as const;
  const spec = makeSpec(fields, ports);
  const { record } = await saver.admit({ spec, coordinator: null, whenBusy: "enqueue" });
  try {
    if (!record.active) await takeTurn(options, runId, seen);
    const nonce = ports.ids.next();
    const claim = await saver.claim({ threadId, runId, attempt: record.state.attempt, owner, nonce });
    await check(options, seen, claim.head);
    return claim;
  } catch (thrown) {
    await giveUp(saver, runId, thrown);
    throw AgentmaticError.is(thrown, "StaleAttempt") ? movedOn(threadId, thrown) : thrown;
  }
}

/** Waits until the run is its thread's active one, and ends the claim before it where that has had its say. */
async function takeTurn(options: ClaimOptions, runId: string, seen: Seen): Promise<void> {
  const { saver, ports, threadId } = options;
  const watch = new StillWatch(ports.clock, settleMs);
  for (;;) {
    const mine = await saver.getRun(runId);
    if (!mine || isTerminal(mine.state.status)) throw movedOn(threadId);
    if (mine.active) return;
    const other = await activeRun(saver, threadId);
    if (!other || other.spec.runId === runId) continue;
    if (other.spec.graph.name !== invokeGraph.name) {
      throw new AgentmaticError("ThreadBusy", `thread ${threadId} has the active run ${other.spec.runId}`);
    }
    await check(options, seen, await saver.head(threadId));
    watch.round();
    const still = watch.still(other.spec.runId, `${other.state.revision} ${other.headSeq}`);
    const { status, claimSeq } = other.state;
    // Whoever has claimed and not committed is about to: to end it now might leave neither of the two.
    if (still || (status === "running" && claimSeq !== null && other.headSeq > claimSeq)) {
      await endOther(saver, other, runId);
      await check(options, seen, await saver.head(threadId));
    } else await sleep(ports.timers, pollMs);
  }
}

/** Ends what invokes hold or wait for: they are told `FencedOut`. Runs of any other kind stay. */
export async function endClaims(saver: Saver, threadId: string): Promise<void> {
  for await (const run of liveRuns(saver, threadId)) {
    if (run.spec.graph.name === invokeGraph.name) await endOther(saver, run, run.spec.runId);
  }
}

async function endOther(saver: Saver, other: RunRecord, by: string): Promise<void> {
  const text = `thread ${other.spec.threadId}: a newer invoke has taken it`;
  const error = errorValue(new AgentmaticError("FencedOut", text, { details: { by } }));
  try {
    await saver.updateRun(other.spec.runId, end(other, "cancelled", { checkpointId: null, error }));
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Conflict", "NotFound")) throw thrown;
  }
}

/** Nothing was written: the thread is left as it was. */
async function giveUp(saver: Saver, runId: string, thrown: unknown): Promise<void> {
  const error = errorValue(AgentmaticError.from(thrown));
  await changeRecord(saver, runId, (mine) => end(mine, "cancelled", { checkpointId: null, error })).catch(
    () => undefined,
  );
}

/**
 * After `FencedOut`: resolves where the thread may be claimed again, because whoever ended this claim gave up without
 * one of its own. Throws `FencedOut` where somebody else has it.
 */
export async function regain({ saver, ports, threadId }: ClaimOptions, runId: string, thrown: unknown): Promise<void> {
  const endMs = ports.clock.monotonicMs() + settleMs;
  for (;;) {
    const mine = await saver.getRun(runId);
    const { by, left } = mine?.state.outcome?.error?.details ?? {};
    // A coordinator took it for one whose process is gone.
    if (left === true) return;
    if (!mine || typeof by !== "string") throw movedOn(threadId, thrown);
    const other = await saver.getRun(by);
    if (other && other.state.claimSeq !== null) throw movedOn(threadId, thrown);
    if (!other || isTerminal(other.state.status)) return;
    if (ports.clock.monotonicMs() > endMs) return;
    await sleep(ports.timers, pollMs);
  }
}

/** Throws `FencedOut`. */
async function check(options: ClaimOptions, seen: Seen, head: ThreadHead | undefined): Promise<void> {
  if (!(await stands(options, seen, head))) throw movedOn(options.threadId);
}

async function stands({ saver, threadId }: ClaimOptions, seen: Seen, head: ThreadHead | undefined): Promise<boolean> {
  switch (seen.at) {
    case "any":
      return true;
    case "read":
      return counted(head?.commitId) === counted(seen.commitId);
    case "commit":
      return (head?.commitId ?? null) === seen.commitId;
    case "checkpoint": {
      const current = seen.ns === "" ? head : (await saver.get(threadId, seen.ns))?.checkpoint;
      return (current?.checkpointId ?? null) === seen.checkpointId;
    }
  }
}

const quietMark = "/then/";

/**
 * For a commit that is to refuse nobody who has read the thread before it: in front of `id` it names the last one that does.
 */
export function quietId(before: string | null, id: string): string {
  return counted(before) + quietMark + id;
}

/** True for the commit of this id, quiet or not. */
export function isCommit(commitId: string | null | undefined, id: string): boolean {
  return commitId === id || commitId?.endsWith(quietMark + id) === true;
}

function counted(commitId: string | null | undefined): string {
  return (commitId ?? "").split(quietMark, 1)[0]!;
}

export function movedOn(threadId: string, cause?: unknown): AgentmaticError {
  const text = `thread ${threadId}: another invoke has written to it since this one read it; nothing was overwritten. Read the state again and decide anew`;
  return new AgentmaticError("FencedOut", text, { ...(cause === undefined ? {} : { cause }), details: { threadId } });
}
