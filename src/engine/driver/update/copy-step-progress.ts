/**
 * Gives the copy of a thread the work that its source has finished in the current superstep. Task IDs, interrupt IDs and
 * subgraph namespaces derive from the checkpoint ID, so a copy that continues the step keeps that ID.
 */

import { storeOf } from "../../../run/store/document-index.ts";
import { encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { isDone } from "../../../storage/checkpoint/commit-types.ts";
import { decodeChannelValues } from "../../../storage/checkpoint/format/decode-channel-values.ts";
import {
  needsAnswer,
  openInterrupts,
  pendingInterrupts,
  readInterrupts,
  readResumeValues,
} from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { taskIdOf } from "../../../storage/checkpoint/format/resume-pages.ts";
import { isLogWrite } from "../../../storage/checkpoint/format/stored-log-lines.ts";
import {
  type Checkpoint,
  checkpointQueryMax,
  type Saver,
  type StoredCheckpoint,
  type TaskWrites,
} from "../../../storage/checkpoint/saver.ts";
import { threadKeyPrefix } from "../../../storage/waits/children/child-documents.ts";
import { ChildLog } from "../../../storage/waits/children/child-log.ts";
import type { Child } from "../../../storage/waits/children/child-log-state.ts";
import { eachParent } from "../../../storage/waits/children/each-parent.ts";
import type { Plan } from "../../graph/execution-plan.ts";
import { callStore } from "../../journal/infrastructure-error.ts";
import { loadSnapshot } from "../../records/checkpoints/load-snapshot.ts";
import { isCommandWrite } from "../../records/checkpoints/pending-commands.ts";
import type { RunScope } from "../../scope/run-scope.ts";
import { isCalledAtCheckpoint } from "../../state/namespaces.ts";
import { planTasks } from "../../state/plan-superstep-tasks.ts";
import { restartCopiedStep } from "./restart-copied-step.ts";

/** The ID and the pending writes of the copy's root checkpoint. */
export interface StepProgress {
  readonly checkpointId: string;
  readonly writes: readonly TaskWrites[];
}

/**
 * Commits the subgraphs' checkpoints. The caller commits the root checkpoint last, so a crash leaves no usable partial copy.
 * If the unfinished nodes cannot continue in a copy, only the finished ones are kept, under `newId`.
 */
export async function copyStepProgress(
  source: StoredCheckpoint,
  newId: string,
  scope: RunScope,
  plan: Plan,
): Promise<StepProgress> {
  const { checkpointId } = source.checkpoint;
  const loaded = loadSnapshot(plan, source);
  const tasks = planTasks(plan, loaded.snapshot, "");
  if (tasks.length === 0) return { checkpointId: newId, writes: [] };
  const subgraphs = await callStore(scope.ports, () => readSubgraphs(scope.saver!, source.checkpoint));
  // The children are read after the results, so that they include every child that a result depends on.
  const children = await callStore(scope.ports, () => readChildren(source.checkpoint, scope));
  const step = [source, ...subgraphs];
  const canContinue =
    !step.some(isActingOnAnswer) &&
    canReplaceChildren([...children.values()], step) &&
    (subgraphs.length === 0 || (await callStore(scope.ports, () => isUnchanged(scope.saver!, source, subgraphs))));
  if (!canContinue) {
    const root = { ...source, writes: loaded.writes };
    return {
      checkpointId: newId,
      writes: restartCopiedStep({ root, tasks, subgraphs, children }, newId),
    };
  }
  for (const subgraph of subgraphs) await commitSubgraph(subgraph, scope);
  // The copied state includes the Commands already.
  return {
    checkpointId,
    writes: detachFromSource(loaded.writes).filter((write) => !isCommandWrite(checkpointId, write)),
  };
}

/** Whether an unfinished node has not asked a question since its last answer. One approval would otherwise let every copy act. */
function isActingOnAnswer(source: StoredCheckpoint): boolean {
  return [...Map.groupBy(source.writes, taskIdOf).values()].some((writes) => {
    if (!writes.some(hasAnswer) || writes.some(isDone)) return false;
    // A node that pauses again replaces its interrupts, so an answered one shows that it has not.
    const pending = pendingInterrupts({ ...source, writes });
    return pending.length < openInterrupts(writes).length || !pending.some(needsAnswer);
  });
}

/** The end of a sleep approves nothing. */
function hasAnswer(write: TaskWrites): boolean {
  return write.kind === "resume" && readResumeValues(write).some(({ wait }) => wait?.kind !== "sleep");
}

/**
 * Children stay with the source, and the copy starts new ones. That fits its stored results only if the step has received neither a
 * handle nor an outcome of the old ones. Nor may an answer that led to a child lead to a second one.
 */
function canReplaceChildren(children: readonly Child[], step: readonly StoredCheckpoint[]): boolean {
  if (children.length === 0) return true;
  const isOnlyAwaited = ({ start, end, retries }: Child) => start.hasHandle === false && !end && retries === 0;
  return children.every(isOnlyAwaited) && !step.some(({ writes }) => writes.some(hasAnswer));
}

/** Returns the children that the checkpoint's step has started, by run ID. */
async function readChildren(
  { threadId, checkpointId }: Checkpoint,
  { saver, ports }: RunScope,
): Promise<Map<string, Child>> {
  const children = new Map<string, Child>();
  for await (const parent of eachParent(storeOf(saver!, threadId), threadKeyPrefix(threadId))) {
    const log = await ChildLog.read(saver!, parent, ports);
    for (const child of log.state.children)
      if (child.start.checkpointId === checkpointId) children.set(log.idOf(child), child);
  }
  return children;
}

/** Returns the latest checkpoint of each subgraph that the step can resume. A namespace sorts after that of its caller. */
async function readSubgraphs(saver: Saver, { threadId, checkpointId }: Checkpoint): Promise<StoredCheckpoint[]> {
  const found = new Map<string, StoredCheckpoint>();
  for (let after = ""; ; ) {
    const page = await saver.namespaces({ threadId, afterSeq: 0, after, limit: checkpointQueryMax });
    for (const ns of page) {
      const cut = ns.lastIndexOf("|");
      const callerId = cut < 0 ? checkpointId : found.get(ns.slice(0, cut))?.checkpoint.checkpointId;
      const stored = callerId && isCalledAtCheckpoint(ns, callerId) && (await saver.get(threadId, ns));
      if (stored) found.set(ns, stored);
    }
    if (page.length < checkpointQueryMax) return [...found.values()];
    after = page.at(-1)!;
  }
}

/** If a second round of reads agrees with the first, they show one moment of the source, even while it is running. */
async function isUnchanged(
  saver: Saver,
  source: StoredCheckpoint,
  subgraphs: readonly StoredCheckpoint[],
): Promise<boolean> {
  const current = await readSubgraphs(saver, source.checkpoint);
  if (current.length !== subgraphs.length || !subgraphs.every((read, at) => isSame(read, current[at]))) return false;
  return isSame(source, await saver.get(source.checkpoint.threadId, ""));
}

function isSame({ checkpoint, writes }: StoredCheckpoint, head: StoredCheckpoint | undefined): boolean {
  if (head?.checkpoint.seq !== checkpoint.seq || head.writes.length !== writes.length) return false;
  return head.writes.every(({ data }, index) => equalBytes(data, writes[index]!.data));
}

/** Stores every channel in full, because the commits that held its deltas are not copied. */
async function commitSubgraph(source: StoredCheckpoint, { journal, runId, ports }: RunScope): Promise<void> {
  const { ns, checkpointId, step, body } = source.checkpoint;
  const writes = detachFromSource(source.writes);
  // An earlier attempt may have copied the checkpoint, when it had fewer writes.
  if (await journal.load(ns, checkpointId)) {
    if (writes.length > 0) await journal.save(writes);
    return;
  }
  const channels = Object.entries(decodeChannelValues(source.checkpoint));
  const values = Object.fromEntries(channels.map(([name, value]) => [name, encodeValue(value, name)]));
  const fields = { ns, checkpointId, parentId: null, runId, step, values, body, atMs: ports.clock.wallMs() };
  const versionsAt = (seq: number) => Object.fromEntries(channels.map(([name]) => [name, seq]));
  await journal.commit({ ns, build: (seq) => ({ checkpoint: { ...fields, versions: versionsAt(seq) }, writes }) });
}

function detachFromSource(writes: readonly TaskWrites[]): TaskWrites[] {
  return omitWaits(writes).filter((write) => !isLogWrite(write));
}

/** A stored wait names the source's run. Without it, the task starts that wait again, as after a crash. */
function omitWaits(writes: readonly TaskWrites[]): TaskWrites[] {
  return writes.filter((write) => write.kind !== "interrupt" || readInterrupts(write).every(({ wait }) => !wait));
}

function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, at) => byte === b[at]);
}
