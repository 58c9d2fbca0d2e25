/**
 * Gives the copy of a thread the work that its source has finished in the current superstep. Task IDs, interrupt IDs and
 * subgraph namespaces derive from the checkpoint ID, so a copy that continues the step keeps that ID.
 */

import { AgentmaticError } from "../../errors.ts";
import { storeOf } from "../../run/store/document-index.ts";
import { activeRun } from "../../run/store/run-store-interface.ts";
import { encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import { isDone } from "../../storage/checkpoint/commit-types.ts";
import { decodeChannelValues } from "../../storage/checkpoint/decode-channel-values.ts";
import {
  needsAnswer,
  openInterrupts,
  pendingInterrupts,
  readInterrupts,
  readResumeValues,
} from "../../storage/checkpoint/decode-stored-interrupts.ts";
import {
  type Checkpoint,
  checkpointQueryMax,
  type Saver,
  type StoredCheckpoint,
  type TaskWrites,
} from "../../storage/checkpoint/saver.ts";
import { threadKeyPrefix } from "../../storage/waits/children/child-documents.ts";
import { ChildLog } from "../../storage/waits/children/child-log.ts";
import { eachParent } from "../../storage/waits/children/each-parent.ts";
import { errorHandlerTaskId } from "../durable-calls/failure-tracker.ts";
import { asInfrastructureCall } from "../execution/infrastructure-error.ts";
import type { RunScope } from "../execution/run-scope-types.ts";
import type { Plan } from "../graph/execution-plan.ts";
import { moveTaskId } from "../interrupts/resume-writes.ts";
import { isCommandWrite } from "../persistence/pending-commands.ts";
import { retryStoreCall } from "../persistence/store-retry.ts";
import { isCalledAtCheckpoint } from "../subgraphs/namespaces.ts";
import { planTasks } from "../tasks/plan-superstep-tasks.ts";
import { loadSnapshot } from "./load-snapshot.ts";

/** The ID and the pending writes of the copy's root checkpoint. */
export interface StepProgress {
  readonly checkpointId: string;
  readonly writes: readonly TaskWrites[];
}

/**
 * Commits the subgraphs' checkpoints. The caller commits the root checkpoint last, so a crash leaves no usable partial copy.
 * If the unfinished nodes cannot continue in a copy, only the finished ones are kept, under `newId`.
 *
 * @throws `FailedPrecondition` if the copy would repeat a task, subgraph or child run.
 */
export async function copyStepProgress(
  source: StoredCheckpoint,
  newId: string,
  scope: RunScope,
  plan: Plan,
): Promise<StepProgress> {
  const { checkpointId } = source.checkpoint;
  const loaded = loadSnapshot(plan, source);
  const taskIds = new Set(planTasks(plan, loaded.snapshot, "").map(({ id }) => id));
  if (taskIds.size === 0) return { checkpointId: newId, writes: [] };
  const read = <T>(call: () => Promise<T>) => asInfrastructureCall(retryStoreCall(scope.ports, call));
  if (await read(() => hasChildren(source.checkpoint, scope))) throw incompleteCopyError("has started child runs");
  const subgraphs = await read(() => readSubgraphs(scope.saver!, source.checkpoint));
  // Several reads agree with each other only if nothing wrote to the source between them.
  if (subgraphs.length > 0 && !(await read(() => isIdleAt(scope.saver!, source))))
    throw incompleteCopyError("is running a subgraph");
  if (isActingOnAnswer(source)) {
    const finished = loaded.writes.filter((write) => isDone(write) && taskIds.has(write.taskId));
    const unfinished = [...taskIds].filter((id) => !finished.some(({ taskId }) => taskId === id));
    if (subgraphs.length > 0 || unfinished.some((id) => hasStoredCalls(loaded.writes, id)))
      throw incompleteCopyError("has not finished acting on an answer or a signal");
    const writes = finished.map((write) => ({
      ...write,
      checkpointId: newId,
      taskId: moveTaskId(write.taskId, checkpointId, newId),
    }));
    return { checkpointId: newId, writes };
  }
  for (const subgraph of subgraphs) await commitSubgraph(subgraph, scope);
  // The copied state includes the Commands already.
  return { checkpointId, writes: omitWaits(loaded.writes).filter((write) => !isCommandWrite(checkpointId, write)) };
}

function incompleteCopyError(obstacle: string): AgentmaticError {
  const text = `keepProgress: the thread's current step ${obstacle}, so a copy would repeat finished work. Fork into another thread after this step, or without keepProgress to run the step again.`;
  return new AgentmaticError("FailedPrecondition", text, {
    details: { field: "keepProgress", reason: "incomplete-copy" },
  });
}

function hasStoredCalls(writes: readonly TaskWrites[], taskId: string): boolean {
  const callers = [taskId, errorHandlerTaskId(taskId)];
  return writes.some((write) => isDone(write) && callers.some((id) => write.taskId.startsWith(`${id}/`)));
}

/** Whether an unfinished node has not asked a question since its last answer. One approval would otherwise let every copy act. */
function isActingOnAnswer(source: StoredCheckpoint): boolean {
  return [...Map.groupBy(source.writes, ({ taskId }) => taskId).values()].some((writes) => {
    const answers = writes.filter(({ kind }) => kind === "resume").flatMap(readResumeValues);
    const isAnswered = answers.some(({ wait }) => wait?.kind !== "sleep");
    if (!isAnswered || writes.some(isDone)) return false;
    // A node that pauses again replaces its interrupts, so an answered one shows that it has not.
    const pending = pendingInterrupts({ ...source, writes });
    return pending.length < openInterrupts(writes).length || !pending.some(needsAnswer);
  });
}

/** Children stay with the source, so results that came from them must not mix with those of new ones. */
async function hasChildren({ threadId, checkpointId }: Checkpoint, { saver, ports }: RunScope): Promise<boolean> {
  for await (const parent of eachParent(storeOf(saver!, threadId), threadKeyPrefix(threadId))) {
    const { state } = await ChildLog.read(saver!, parent, ports);
    if (state.children.some(({ start }) => start.checkpointId === checkpointId)) return true;
  }
  return false;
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

async function isIdleAt(saver: Saver, { checkpoint, writes }: StoredCheckpoint): Promise<boolean> {
  if (await activeRun(saver, checkpoint.threadId)) return false;
  const head = await saver.get(checkpoint.threadId, "");
  if (head?.checkpoint.checkpointId !== checkpoint.checkpointId || head.writes.length !== writes.length) return false;
  return head.writes.every(({ data }, index) => equalBytes(data, writes[index]!.data));
}

/** Stores every channel in full, because the commits that held its deltas are not copied. */
async function commitSubgraph(source: StoredCheckpoint, { journal, runId, ports }: RunScope): Promise<void> {
  const { ns, checkpointId, step, body } = source.checkpoint;
  const writes = omitWaits(source.writes);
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

/** A stored wait names the source's run and timer. Without it, the task starts that wait again, as after a crash. */
function omitWaits(writes: readonly TaskWrites[]): TaskWrites[] {
  return writes.filter((write) => write.kind !== "interrupt" || readInterrupts(write).every(({ wait }) => !wait));
}

function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, at) => byte === b[at]);
}
