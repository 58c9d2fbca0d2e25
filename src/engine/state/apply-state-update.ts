/** Executes `updateState` and `branch` requests, and validates the Commands that callers pass to `invoke`. */
import { decodeBody } from "../../checkpoint/checkpoint-body.ts";
import type { StoredCheckpoint, TaskWrites } from "../../checkpoint/saver.ts";
import { AgentmaticError, invalid } from "../../errors.ts";
import { Command, type CommandFields } from "../../graph/command.ts";
import { END, type Plan } from "../../graph/execution-plan.ts";
import { FailureTracker } from "../durable-calls/failure-tracker.ts";
import { GraphLoop, type LoopResult } from "../execution/graph-loop.ts";
import { asInfrastructureCall } from "../execution/infrastructure-error.ts";
import type { RunScope } from "../execution/run-scope-types.ts";
import { omitUntrackedFromResult } from "../persistence/omit-untracked-channels.ts";
import { buildCommandWrite, readPendingCommands, toCommandFields } from "../persistence/pending-commands.ts";
import { retryStoreCall } from "../persistence/store-retry.ts";
import { findPlanByNamespace, isCalledAtCheckpoint } from "../subgraphs/namespaces.ts";
import { parseNodeReturn, resolveOutcome, runEntryEdges } from "../tasks/run-task.ts";
import { startAttempt } from "../tasks/task-context.ts";
import { formatCheckpointId, type Snapshot } from "./in-memory-snapshot.ts";
import {
  applyCommands,
  applySuperstep,
  emptyResult,
  previewOutcomes,
  type TaskResult,
} from "./plan-and-apply-superstep.ts";
import { buildBranchRequest, type StateUpdateRequest } from "./state-update-request.ts";
import { assignMessageIds, validateChannelUpdates } from "./validate-updates.ts";

async function loadBranchRequest(
  { threadId, checkpointId }: Extract<StateUpdateRequest, { kind: "copy" }>,
  plan: Plan,
  { saver, ports }: RunScope,
) {
  const stored =
    saver && (await asInfrastructureCall(retryStoreCall(ports, () => saver.get(threadId, "", checkpointId))));
  if (stored) return buildBranchRequest(plan, stored);
  throw new AgentmaticError(
    "NotFound",
    `thread ${threadId}: checkpoint ${checkpointId} was not found; it may have been pruned`,
  );
}

/** Commits the update as one checkpoint and finishes the run in the same commit. */
export async function applyStateUpdate(
  request: StateUpdateRequest,
  stored: StoredCheckpoint | undefined,
  loop: GraphLoop,
  scope: RunScope,
  plan: Plan,
): Promise<LoopResult> {
  const { snapshot: from } = loop;
  if (request.kind === "inside") return await updateSubgraph(request, loop, scope, plan);
  if (request.kind === "copy")
    return await applyStateUpdate(await loadBranchRequest(request, plan, scope), stored, loop, scope, plan);
  if (request.kind === "branch") {
    if (stored)
      throw new AgentmaticError(
        "FailedPrecondition",
        "threadId: cannot branch into a thread that already has checkpoints; use a new thread ID",
      );
    const { values, next, sends, joins, deferred, step } = request;
    for (const name of Object.keys(values)) {
      if (!plan.channels.has(name)) throw invalid(`values.${name}`, `graph "${plan.name}" has no such channel`);
    }
    const snapshot = {
      checkpointId: formatCheckpointId(scope.runId, step),
      step,
      values,
      next,
      sends,
      joins,
      deferred,
    };
    await loop.commitSnapshot({ snapshot, changed: Object.keys(values) }, "fork", [], "succeeded");
    return { status: "succeeded", interrupts: [] };
  }
  const { values, asNode, goto = [] } = request;
  const step = from.step + 1;
  const checkpointId = formatCheckpointId(scope.runId, step);
  if ((values === null || values === undefined) && goto.length === 0) {
    if (asNode === undefined) {
      await loop.commitSnapshot({ snapshot: { ...from, checkpointId, step }, changed: [] }, "update", [], "succeeded");
      return { status: "succeeded", interrupts: [] };
    }
    if (asNode === END) {
      const snapshot = { ...from, checkpointId, step, next: [], sends: [], deferred: [], joins: {} };
      await loop.commitSnapshot({ snapshot, changed: [] }, "update", [], "succeeded");
      return { status: "succeeded", interrupts: [] };
    }
  }
  const name: unknown = asNode ?? inferLastWriter(plan, stored);
  if (typeof name !== "string") throw invalid("asNode", "must be the name of a node");
  const location = { plan, ns: "", checkpointId: from.checkpointId, step, fresh: false };
  const calls = {
    call: () =>
      Promise.reject(
        new AgentmaticError(
          "Unsupported",
          "A conditional edge cannot call ctx.task() during updateState(). Move the call into a node.",
        ),
      ),
    failureTracker: new FailureTracker([]),
    countFailure: () => Promise.resolve(),
    stored: () => undefined,
    isOver: () => false,
  };
  const attempt = (node: string) =>
    startAttempt({
      scope,
      location,
      task: { id: `${scope.runId}|update`, path: "", node: { name: node } },
      retryAttempt: 1,
      trace: scope.trace,
      calls,
    });
  if (name === "__start__" || (name === "input" && !plan.nodes.has(name))) {
    const { entry } = plan;
    const checked = await validateChannelUpdates(plan, Object.entries((values ?? {}) as object), "values");
    const input = { ...emptyResult, updates: checked };
    const { updates } = assignMessageIds(plan, input, `${scope.runId}|update`);
    const explicit = parseNodeReturn(plan, "__start__", new Command(toCommandFields(undefined, goto)));
    const { goto: routed, sends } = await runEntryEdges(plan, from, entry, updates, attempt("__start__"));
    const result = { updates, goto: [...explicit.goto, ...routed], sends: [...explicit.sends, ...sends] };
    const transition = applySuperstep(plan, from, [{ task: { node: entry, path: "" }, result }], scope.runId);
    await loop.commitSnapshot(transition, "update", [], "succeeded");
    return { status: "succeeded", interrupts: [] };
  }
  const node = plan.nodes.get(name);
  if (!node) throw invalid("asNode", `graph "${plan.name}" has no node "${name}"`);
  // The update completes the current superstep, so it is applied after the tasks that had already completed.
  const finished = loop.completedTasks();
  const seen = { ...from, values: previewOutcomes(plan, from, finished) };
  const returned = goto.length === 0 ? values : new Command(toCommandFields(values, goto));
  const { result } = await resolveOutcome(plan, seen, node, parseNodeReturn(plan, name, returned), attempt(name));
  const edited = { task: { node, path: node.path }, result };
  await loop.commitSnapshot(applySuperstep(plan, from, finished, scope.runId, edited), "update", [], "succeeded");
  return { status: "succeeded", interrupts: [] };
}

/**
 * Updates a paused subgraph through a pending write, so that its tasks keep their IDs and its interrupts can still be
 * resumed.
 */
async function updateSubgraph(
  { ns, checkpointId, values }: Extract<StateUpdateRequest, { kind: "inside" }>,
  loop: GraphLoop,
  scope: RunScope,
  plan: Plan,
): Promise<LoopResult> {
  const subgraphPlan = findPlanByNamespace(plan, ns);
  const stored = await loadCurrentSubgraphCheckpoint(ns, loop, scope);
  if (!subgraphPlan || !stored) {
    throw new AgentmaticError(
      "FailedPrecondition",
      "checkpoint_ns: no subgraph is paused in this namespace; get the current one from getState(config, { subgraphs: true })",
    );
  }
  if (checkpointId !== undefined && checkpointId !== stored.checkpoint.checkpointId) {
    throw new AgentmaticError(
      "Unsupported",
      "checkpoint_id: only the latest checkpoint of a subgraph can be updated; omit checkpoint_id",
    );
  }
  const graph = new GraphLoop({ scope, plan: subgraphPlan, ns, trace: scope.trace });
  graph.load(stored, false);
  const { writes } = await prepareCommandWrites(
    subgraphPlan,
    stored,
    graph.snapshot,
    { update: values as CommandFields["update"] },
    scope.runId,
  );
  if (writes.length > 0) await scope.journal.save(writes);
  await loop.finish("succeeded");
  return { status: "succeeded", interrupts: [] };
}

/**
 * Loads a subgraph's latest checkpoint. Returns `undefined` if an ancestor graph has advanced since it made the call.
 */
async function loadCurrentSubgraphCheckpoint(
  ns: string,
  loop: GraphLoop,
  { journal }: RunScope,
): Promise<StoredCheckpoint | undefined> {
  let parentCheckpointId = loop.snapshot.checkpointId;
  let stored: StoredCheckpoint | undefined;
  for (let end = 0; end < ns.length; ) {
    const next = ns.indexOf("|", end + 1);
    end = next < 0 ? ns.length : next;
    const part = ns.slice(0, end);
    stored = isCalledAtCheckpoint(part, parentCheckpointId) ? await journal.load(part) : undefined;
    if (!stored) return undefined;
    parentCheckpointId = stored.checkpoint.checkpointId;
  }
  return stored;
}

/**
 * Builds the pending write for a caller's Command, unless an earlier attempt of the run already stored it. `commands`
 * holds the same Command including its untracked values.
 */
export async function prepareCommandWrites(
  plan: Plan,
  { checkpoint, writes }: StoredCheckpoint,
  snapshot: Snapshot,
  fields: CommandFields,
  runId: string,
): Promise<{ readonly writes: readonly TaskWrites[]; readonly commands: readonly TaskResult[] }> {
  const { checkpointId, ns } = checkpoint;
  if (writes.some(({ taskId }) => taskId === `${checkpointId}||${runId}`)) return { writes: [], commands: [] };
  const result = await validateCommand(plan, fields, `${checkpointId}|${runId}`);
  // Apply the Command before storing it: a stored value that a reducer rejects would fail every later read of the
  // thread.
  applyCommands(plan, snapshot, [result]);
  const before = readPendingCommands(plan, checkpointId, writes).length;
  return {
    writes: [buildCommandWrite({ ns, checkpointId }, omitUntrackedFromResult(plan, result), runId, before)],
    commands: [result],
  };
}

/** Converts a Command into the input of a new thread. Its `goto` targets replace the edges of START. */
export async function commandToInput(plan: Plan, fields: CommandFields, runId: string): Promise<TaskResult> {
  return { ...(await validateCommand(plan, fields, runId)), handled: true };
}

async function validateCommand(plan: Plan, fields: CommandFields, writer: string): Promise<TaskResult> {
  const read = assignMessageIds(plan, parseNodeReturn(plan, "__input__", new Command(fields)), writer);
  return { ...read, updates: await validateChannelUpdates(plan, read.updates, "input.update") };
}

/**
 * Infers the default `asNode`: the only node that wrote in the last superstep. Throws `InvalidArgument` if that is
 * ambiguous.
 */
function inferLastWriter(plan: Plan, stored: StoredCheckpoint | undefined): string {
  if (!stored) return "__start__";
  const { updates, source } = decodeBody(stored.checkpoint);
  if (plan.nodes.size === 1) return [...plan.nodes.keys()][0]!;
  const writers = [...new Set((updates ?? []).map(([node]) => node))].filter((node) => plan.nodes.has(node));
  if (writers.length === 1) return writers[0]!;
  if (writers.length === 0 && source === "input") return "__start__";
  throw invalid("asNode", "is required, because the node that last updated the state is ambiguous");
}
