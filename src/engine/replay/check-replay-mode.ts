/**
 * Refuses to continue work that the other kind of replay began. Named and positional replay store their calls under different
 * keys, so either would repeat the other's. The refusal comes before any call, so the earlier code can still finish the work.
 */
import { isApprovalRequest } from "../../run/approval-request.ts";
import { decodeBody } from "../../storage/checkpoint/checkpoint-body.ts";
import { seqBeforeSubgraphs } from "../../storage/checkpoint/commit-types.ts";
import { readInterrupts, readResumeValues } from "../../storage/checkpoint/decode-stored-interrupts.ts";
import { type Checkpoint, checkpointQueryMax, type TaskWrites } from "../../storage/checkpoint/saver.ts";
import { ChildLog } from "../../storage/waits/children/child-log.ts";
import { errorHandlerTaskId } from "../durable-calls/failure-tracker.ts";
import { asInfrastructureCall } from "../execution/infrastructure-error.ts";
import type { LoadedGraph, RunScope } from "../execution/run-scope-types.ts";
import type { Plan, PlanNode } from "../graph/execution-plan.ts";
import { retryStoreCall } from "../persistence/store-retry.ts";
import { isCalledAtCheckpoint, parentCheckpointId } from "../subgraphs/namespaces.ts";
import { planTasks, type Task } from "../tasks/plan-superstep-tasks.ts";
import { startsWithNamedSlot } from "./named/named-slot.ts";
import { refusal } from "./named/problems.ts";

type Mode = "named" | "positional";

/**
 * The slots that a node of either mode can have: that of a tool's result which could not be converted, and those in which a positional
 * subgraph keeps the hashes of its data and the order of its calls.
 */
const sharedSlots = /^(?:-1$|data-|calls-)/;

/** Implements `RunScope.checkReplayMode`. It reads the store only if the checkpoint was written in the other mode. */
export function checkReplayMode(scope: RunScope, loaded: LoadedGraph): Promise<void> | undefined {
  const { plan, checkpoint, step } = loaded;
  const tasks = step ? planTasks(plan, step.snapshot, checkpoint.ns) : [];
  const modes = new Set(step && listModesOfWrites(step.writes, tasks));
  checkStep(plan, modes);
  if (modeOf(decodeBody(checkpoint)) === modeOf(plan)) return undefined;
  return checkStoredCalls(scope, loaded, tasks.length > 0 && modes.size === 0);
}

/** A crash inside a subgraph, or after a child's start, leaves no pending write. */
async function checkStoredCalls(
  scope: RunScope,
  { plan, checkpoint }: LoadedGraph,
  checksStep: boolean,
): Promise<void> {
  const read = <T>(call: () => Promise<T>) => asInfrastructureCall(retryStoreCall(scope.ports, call));
  const listCalls = async (afterSeq: number) =>
    (await read(() => listSubgraphs(scope, checkpoint, afterSeq))).map((segment) => describeSubgraph(plan, segment));
  const orphan = (await listCalls(0)).find(({ sharesState, mode }) => sharesState && mode && mode !== modeOf(plan));
  if (orphan) {
    const text = `graph "${plan.name}", node "${orphan.node}": a subgraph with checkpointer: true has state from ${orphan.mode} replay, which ${modeOf(plan)} replay would not find. Keep the mode, or rename the node to start without that state.`;
    throw refusal("replay-mode-changed", text);
  }
  if (!checksStep) return;
  const subgraphs = (await listCalls(seqBeforeSubgraphs(checkpoint))).filter(({ segment }) =>
    isCalledAtCheckpoint(segment, checkpoint.checkpointId),
  );
  // The log does not say whether a subgraph, which has a mode of its own, has started a child.
  const isOwnLog = subgraphs.length === 0 && checkpoint.ns === "";
  const children = isOwnLog ? await read(() => listModesOfChildren(scope, checkpoint)) : [];
  checkStep(plan, new Set([...subgraphs.flatMap(({ mode }) => mode ?? []), ...children]));
}

function checkStep(plan: Plan, modes: ReadonlySet<Mode>): void {
  // Only named replay marks its records. An unmarked one beside them comes from a positional subgraph.
  const began = modes.has("named") ? "named" : modes.has("positional") ? "positional" : modeOf(plan);
  if (began === modeOf(plan)) return;
  const text = `graph "${plan.name}": this step began under ${began} replay, so ${modeOf(plan)} replay would repeat its calls. Finish it with the earlier code, and deploy the new mode under a new graph or node name.`;
  throw refusal("replay-mode-changed", text);
}

function* listModesOfWrites(writes: readonly TaskWrites[], tasks: readonly Task[]): Generator<Mode> {
  const ids = new Set(tasks.flatMap(({ id, node }) => (makesCalls(node) ? [id, errorHandlerTaskId(id)] : [])));
  for (const write of writes) {
    const { taskId, kind } = write;
    if (ids.has(taskId) && (kind === "interrupt" || kind === "resume")) yield* listModesOfQuestions(write);
    for (let end = taskId.indexOf("/"); end >= 0; end = taskId.indexOf("/", end + 1)) {
      const slot = taskId.slice(end + 1);
      if (ids.has(taskId.slice(0, end)) && !sharedSlots.test(slot)) yield modeOfSlot(slot);
    }
  }
}

/** An agent's request for a tool approval has the same ID in both modes. */
function* listModesOfQuestions(write: TaskWrites): Generator<Mode> {
  const { taskId } = write;
  const entries =
    write.kind === "interrupt"
      ? readInterrupts(write).map((each) => ({ ...each, approval: isApprovalRequest(each.value) }))
      : readResumeValues(write);
  for (const { id, signature, approval } of entries) {
    const slot = id.startsWith(`${taskId}!`) ? id.slice(taskId.length + 1) : undefined;
    const callers = signature?.namedCalls ?? {};
    if (taskId in callers || errorHandlerTaskId(taskId) in callers) yield "named";
    else if (slot?.startsWith("/")) yield modeOfSlot(slot.slice(1));
    else if (slot === undefined ? write.kind === "interrupt" : !approval) yield "positional";
  }
}

/** Returns the last segment of the namespace of each subgraph that this graph has called. */
async function listSubgraphs({ saver }: RunScope, { threadId, ns }: Checkpoint, afterSeq: number): Promise<string[]> {
  const prefix = ns === "" ? "" : `${ns}|`;
  const segments: string[] = [];
  for (let after = prefix; ; ) {
    const page = await saver!.namespaces({ threadId, afterSeq, after, limit: checkpointQueryMax });
    const inside = page.filter((each) => each.startsWith(prefix)).map((each) => each.slice(prefix.length));
    segments.push(...inside.filter((segment) => !segment.includes("|")));
    if (inside.length < checkpointQueryMax) return segments;
    after = page.at(-1)!;
  }
}

function describeSubgraph(plan: Plan, segment: string) {
  const node = segment.slice(0, segment.indexOf(":"));
  const slot = segment.slice(segment.lastIndexOf("/") + 1).replace(/^~/, "");
  const caller = plan.nodes.get(node);
  const mode = caller && makesCalls(caller) ? modeOfSlot(slot) : undefined;
  return { segment, node, mode, sharesState: parentCheckpointId(segment) === "" };
}

async function listModesOfChildren(scope: RunScope, { threadId, checkpointId }: Checkpoint): Promise<Mode[]> {
  const log = await ChildLog.read(scope.saver!, { threadId, runId: scope.submittedRunId ?? scope.runId }, scope.ports);
  return log.state.children.flatMap(({ start }) => (start.checkpointId === checkpointId ? modeOfSlot(start.key) : []));
}

/** A node that is a subgraph has the same namespace in both modes. */
function makesCalls({ subgraph }: PlanNode): boolean {
  return !subgraph || subgraph.called === true;
}

function modeOf({ replay }: { readonly replay?: string | undefined }): Mode {
  return replay === "named" ? "named" : "positional";
}

function modeOfSlot(slot: string): Mode {
  return startsWithNamedSlot(slot) ? "named" : "positional";
}
