/** Applies a run's input, resume values or state update to its thread, and then starts the superstep loop. */

import { openInterrupts, pendingInterrupts } from "../../checkpoint/decode-stored-interrupts.ts";
import type { StoredCheckpoint, TaskWrites } from "../../checkpoint/saver.ts";
import { AgentmaticError } from "../../errors.ts";
import { findRollback, interruptsLiveRun } from "../../run/lifecycle/multitask-strategies.ts";
import { remapInterruptsAfterUpdate } from "../interrupts/resume-after-update.ts";
import {
  buildForkWrites,
  buildResumeWrites,
  checkEndUserAnswers,
  collectResumeValues,
  parseResumeRequest,
  type ResumeValues,
} from "../interrupts/resume-values.ts";
import { collectApprovals } from "../interrupts/tool-approval-positions.ts";
import { omitRolledBackWrites } from "../persistence/omit-rolled-back-writes.ts";
import { toCommandFields } from "../persistence/pending-commands.ts";
import { mergePendingWrites } from "../persistence/pending-writes.ts";
import { retryStoreCall } from "../persistence/store-retry.ts";
import type { Values } from "../state/apply-channel-writes.ts";
import { applyStateUpdate, findLastWriter } from "../state/apply-state-update.ts";
import { formatCheckpointId, type Snapshot } from "../state/in-memory-snapshot.ts";
import { commandToInput, prepareCommandWrites } from "../state/prepare-input-command.ts";
import { selectOutput } from "../state/select-graph-output.ts";
import { parseStateUpdate } from "../state/state-update-request.ts";
import type { DurableWaitManager } from "../waits/durable-wait-manager.ts";
import { GraphLoop, type LoopResult } from "./graph-loop.ts";
import type { GraphRuntime, RuntimeContext } from "./graph-runtime-interface.ts";
import { asInfrastructureCall } from "./infrastructure-error.ts";
import type { RunScope } from "./run-scope-types.ts";

export class NativeRuntime implements GraphRuntime {
  readonly #context: RuntimeContext;
  readonly #scope: RunScope;
  readonly #loop: GraphLoop;
  readonly #waits: DurableWaitManager;
  readonly #resumeValues: Map<string, unknown>;
  readonly #approvals: Map<string, boolean>;

  /** The runtime fills `resumeValues` and `approvals`, which tasks read through the scope. */
  constructor(context: RuntimeContext, resumeValues: Map<string, unknown>, approvals: Map<string, boolean>) {
    const { scope, plan } = context;
    this.#context = context;
    this.#scope = scope;
    this.#waits = scope.waits!;
    this.#loop = new GraphLoop({ scope, plan, ns: "", trace: scope.trace });
    this.#resumeValues = resumeValues;
    this.#approvals = approvals;
  }

  get snapshot(): Snapshot {
    return this.#loop.snapshot;
  }

  get output(): Values {
    return selectOutput(this.#context.plan, this.snapshot.values);
  }

  async run(): Promise<LoopResult> {
    return (await this.#begin()) ?? (await this.#loop.run());
  }

  abort(status: "failed" | "cancelled", error: AgentmaticError): Promise<void> {
    return this.#loop.finish(status, error, this.#waits.omitStoredWaits(this.#loop.unsavedWrites));
  }

  /** Loads the thread and applies the run's input. Returns a result if the run needs no superstep. */
  #begin(): Promise<LoopResult | undefined> {
    const { head, record } = this.#context.claim;
    // A new thread has no checkpoint to load.
    const isNew = head.commitId === null && !record.state.base;
    if (!isNew || record.spec.kind !== "input") return this.#loadThread();
    this.#loop.initialize();
    return this.#loop.acceptInput(this.#context.input());
  }

  async #loadThread(): Promise<LoopResult | undefined> {
    const { claim, saver } = this.#context;
    const { ports } = this.#scope;
    const { spec, state } = claim.record;
    const continuing = claim.head.runId === spec.runId;
    const rolledBack = continuing
      ? undefined
      : await asInfrastructureCall(retryStoreCall(ports, () => findRollback(saver, claim.record)));
    const from = continuing ? claim.head.checkpointId : rolledBack ? rolledBack.base : (state.base ?? null);
    const found = from === null ? undefined : await this.#scope.journal.load("", from);
    const stored = found && rolledBack ? omitRolledBackWrites(found, rolledBack.runIds) : found;
    if (from !== null && !stored)
      throw new AgentmaticError(
        "NotFound",
        `thread ${spec.threadId}: checkpoint ${from} was not found; it may have been pruned`,
      );
    this.#loop.initialize();
    if (stored) {
      this.#loop.load(stored, continuing);
      this.#indexResumeValues(stored.writes);
    }
    if (continuing) return undefined;
    if (stored?.writes.length && spec.kind !== "resume" && from === claim.head.checkpointId)
      await this.#waits.checkNotWaiting(stored);
    if (spec.kind === "input") {
      // A fork ignores the checkpoint's completed tasks, which belong to the original branch.
      const keepsCompleted =
        from === claim.head.checkpointId && this.#context.plan.channels.get("messages")?.keepsFinished;
      return await this.#loop.acceptInput(this.#context.input(), keepsCompleted || interruptsLiveRun(spec));
    }
    return spec.kind === "resume" ? await this.#resume(stored, rolledBack !== undefined) : await this.#update(stored);
  }

  async #resume(stored: StoredCheckpoint | undefined, rolledBack: boolean): Promise<LoopResult | undefined> {
    const { claim, plan } = this.#context;
    const { runId, fromCheckpointId } = claim.record.spec;
    const request = parseResumeRequest(this.#context.input());
    const { update, goto = [] } = request;
    const hasCommand = update !== undefined || goto.length > 0;
    if (!stored) {
      if (hasCommand && request.answers.kind === "none")
        return await this.#loop.commitInput(await commandToInput(plan, toCommandFields(update, goto), runId), false);
      throw new AgentmaticError(
        "FailedPrecondition",
        "input: the thread has no checkpoint to resume from; start it with an input first",
      );
    }
    if (this.#waits.isObsoleteWake(stored, request.wake)) {
      this.#scope.cancellation.cancel();
      this.#scope.cancellation.throwIfStopped();
    }
    const { answers, writes: remapped } = await remapInterruptsAfterUpdate(
      stored,
      request.answers,
      this.#scope.journal,
    );
    const waiting = remapped.length > 0 ? { ...stored, writes: remapped } : stored;
    const isFork = rolledBack || (fromCheckpointId !== undefined && fromCheckpointId !== claim.head.checkpointId);
    if (request.isEndUser)
      checkEndUserAnswers(isFork ? openInterrupts(waiting.writes) : pendingInterrupts(waiting), answers);
    if (isFork) {
      if (hasCommand)
        throw new AgentmaticError(
          "Unsupported",
          "input.update: a Command cannot have update or goto when forking from an earlier checkpoint; call updateState() first",
        );
      return await this.#fork(waiting, answers);
    }
    const writes = [...mergePendingWrites(remapped, buildResumeWrites(waiting, answers, runId))];
    this.#waits.checkDeadlines(waiting, writes);
    const { snapshot } = this.#loop;
    const command = hasCommand
      ? await prepareCommandWrites(plan, stored, snapshot, toCommandFields(update, goto), runId)
      : undefined;
    if (command) writes.push(...command.writes);
    if (writes.length > 0) {
      await this.#scope.journal.save(writes);
      this.#loop.addPendingWrites(writes, command?.commands);
      this.#indexResumeValues(writes);
    }
    const endedWaits = await this.#waits.endDueWaits(stored, writes);
    this.#loop.addPendingWrites(endedWaits, []);
    this.#indexResumeValues(endedWaits);
    return undefined;
  }

  /**
   * Copies the checkpoint before the fork's first superstep. The fork's tasks then have their own IDs, idempotency
   * keys, writes and resume values, and the original branch stays unchanged.
   */
  async #fork(stored: StoredCheckpoint, answers: ResumeValues): Promise<undefined> {
    const { runId } = this.#scope;
    const { snapshot: from } = this.#loop;
    const snapshot: Snapshot = { ...from, checkpointId: formatCheckpointId(runId, from.step) };
    const writes = buildForkWrites(stored, answers, runId, snapshot.checkpointId);
    this.#indexResumeValues(writes);
    const asNode = findLastWriter(this.#context.plan, stored);
    await this.#loop.commitSnapshot({ snapshot, changed: [], asNode }, "fork", writes);
    return undefined;
  }

  /** Applies a state update, which commits one checkpoint and finishes the run. */
  async #update(stored: StoredCheckpoint | undefined): Promise<LoopResult> {
    const edit = parseStateUpdate(this.#context.input());
    return await applyStateUpdate(edit, stored, this.#loop, this.#scope, this.#context.plan);
  }

  #indexResumeValues(writes: readonly TaskWrites[]): void {
    for (const [id, value] of collectResumeValues(writes)) this.#resumeValues.set(id, value);
    for (const [id, approval] of collectApprovals(writes)) this.#approvals.set(id, approval);
    this.#waits.index(writes);
  }
}
