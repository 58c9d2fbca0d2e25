/**
 * Implements `submit(input, { signal })` (docs/internals/lines.md). A signal for a key's unfinished run carries its submission. If that run
 * succeeds without taking it, the run keeps its key until the submission has been admitted.
 */

import { AgentmaticError } from "../../../../errors.ts";
import type { Ports } from "../../../../ports.ts";
import { isHaltedRun } from "../../../../run/errors/halting-refusals.ts";
import { newRunId } from "../../../../run/ids.ts";
import { addNote } from "../../../../run/lifecycle/state-transitions.ts";
import { ownerOf, tenantOf } from "../../../../run/owner.ts";
import { hashJson } from "../../../../run/request/metadata.ts";
import { pickRunOptions } from "../../../../run/request/run-options.ts";
import type { RunSettings } from "../../../../run/request/run-settings.ts";
import { checkStartSignal } from "../../../../run/request/signal-request.ts";
import type { ResidencyEnforcer } from "../../../../run/residency/residency-enforcer.ts";
import { currentGraph, isEnding, noteOf, type RunRecord } from "../../../../run/run-record.ts";
import type { BoundRequest } from "../../../../run/runner-interface.ts";
import { encodeValue, stringifyTagged } from "../../../../storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import { sendSignal } from "../../../../storage/waits/messages/send-signal.ts";
import {
  encodeMessage,
  mayPassSignals,
  passedRunIdOf,
  readSignalsToPass,
  restoreSignal,
} from "../../../../storage/waits/messages/stored-messages.ts";
import { decodeSettings } from "../../../../storage/waits/resumes/inherit-options.ts";
import { announceThreadChange } from "../../../../storage/waits/thread-watchers.ts";

export interface SignalHost {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly enforcer: ResidencyEnforcer;
  start(request: BoundRequest): Promise<{ readonly created: boolean }>;
}

interface Admission {
  readonly record: RunRecord;
  readonly created: boolean;
  readonly isJoined?: true;
}

/** No later try can admit a submission that has failed with one of these. */
const permanentCodes = ["InvalidArgument", "AlreadyExists", "NotFound"] as const;

export class SignalAdmission {
  readonly #host: SignalHost;
  /** By run ID. */
  readonly #passing: Map<string, Promise<void>> = new Map();

  constructor(host: SignalHost) {
    this.#host = host;
  }

  /** Calls `admit` for a request that joins its key, until the request's signal, if it has one, is stored with an unfinished run. */
  async admit<T extends Admission>(given: BoundRequest, admit: (request: BoundRequest) => Promise<T>): Promise<T> {
    const { signal, ...settings }: RunSettings & { readonly signal?: unknown } = decodeSettings(given);
    if (signal === undefined) return await admit(given);
    checkStartSignal(signal, { hasKey: true, transaction: given.transaction });
    const { saver, ports, enforcer } = this.#host;
    const { threadId, context = {}, within = [], input } = given;
    const { runId = newRunId(ports.ids, threadId, tenantOf(context)) } = given;
    // The payload stays out of the run's record, so that it can be erased by itself.
    const request = { ...given, runId, settings: encodeValue(settings, "context") };
    const [name, payload = null] = signal;
    const options = { ...ownerOf(context), idempotencyKey: hashJson([runId, stringifyTagged(payload, "signal")], 32) };
    const sendSignals = () => sendSignal(saver, { threadId: runId, name, payload, options }, ports);
    const submission = { ...pickRunOptions(given), threadId, input, context, within, settings: request.settings };
    for (;;) {
      const admitted = await admit({ ...request, sendSignals });
      const { spec, state } = admitted.record;
      if (!admitted.isJoined) {
        if (!admitted.created) await sendSignals();
        return admitted;
      }
      if (state.status === "succeeded") {
        // The earlier signals come first.
        await this.passOn(admitted.record);
        continue;
      }
      // The signal becomes part of the thread, so the caller's rules narrow the thread's.
      for (const rule of [context.residency, ...within]) await enforcer.checkThread(spec.threadId, rule);
      // A halted run has failed, and only its retry can take a signal.
      const recipient = { threadId: spec.threadId, runId: isHaltedRun(admitted.record) ? undefined : spec.runId };
      try {
        if (!(await this.#noteSignal(admitted.record))) continue;
        await sendSignal(saver, { ...recipient, name, payload, options, submission }, ports);
        return admitted;
      } catch (thrown) {
        const run = await saver.getRun(spec.runId, { omitInput: true });
        const isOver = !run || (isEnding(run.state.status) && !isHaltedRun(run));
        if (!isOver || !AgentmaticError.is(thrown, "FailedPrecondition", "NotFound")) throw thrown;
      }
    }
  }

  /** Tells the process that frees the run's key to read its mail first. Returns false if the record has changed. */
  async #noteSignal(run: RunRecord): Promise<boolean> {
    if (noteOf(run.state).passesSignals) return true;
    const state = addNote(run, { passesSignals: true }, this.#host.ports.clock.wallMs());
    return (await this.#host.saver.waits.replaceRun(run, { state })) !== undefined;
  }

  /** Whether a succeeded run must keep its key. A process outside its regions may not read its mail, and leaves the decision to others. */
  async readState(run: RunRecord): Promise<"passed" | "pending" | "excluded"> {
    if (!mayPassSignals(run)) return "passed";
    if (!(await this.#host.enforcer.mayReadRun(run.spec))) return "excluded";
    return (await readSignalsToPass(this.#host.saver, run)).length > 0 ? "pending" : "passed";
  }

  /** Starts a new run for the signals that a succeeded run has not taken. Any number of processes may do so at once. */
  passOn(run: RunRecord): Promise<void> {
    const { runId } = run.spec;
    const passing = this.#passing.get(runId) ?? this.#pass(run).finally(() => this.#passing.delete(runId));
    this.#passing.set(runId, passing);
    return passing;
  }

  async #pass(run: RunRecord): Promise<void> {
    const { saver, enforcer, ports } = this.#host;
    const { threadId, residency, originPreview } = run.spec;
    const rules = [residency ?? [], (await enforcer.checkThread(threadId)) ?? []].flat();
    const signals = await readSignalsToPass(saver, run);
    if (signals.length === 0) return;
    const submission = signals[0]!.submission!;
    const runId = passedRunIdOf(run.spec);
    const sendSignals = async () => {
      // The new run is started for the first signal, and so does not pass that one on.
      for (const [index, { submission: own, runId: _, ...signal }] of signals.entries())
        await restoreSignal(saver, runId, { ...signal, ...(index > 0 && own && { submission: own }) });
      announceThreadChange(saver, runId);
    };
    const request = {
      ...submission,
      runId,
      submittedBy: run.spec.runId,
      graph: currentGraph(run),
      originPreview,
      within: [...(submission.within ?? []), ...rules],
    };
    try {
      const started = await this.#host.start({ ...request, kind: "input", whenBusy: "hold", events: [], sendSignals });
      if (!started.created) await sendSignals();
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, ...permanentCodes)) throw thrown;
      const fields = { runId: run.spec.runId, code: thrown.code };
      ports.logger.log("warn", "Failed to start a run for a signal, which stays among the unhandled ones", fields);
      const { key, submission: _, ...signal } = signals[0]!;
      await saver.waits.replaceMessage(threadId, key, encodeMessage(signal));
      return await this.#pass(run);
    }
    // The first signal goes last, so that a repeat after a crash makes the same request.
    for (const { key } of signals.toReversed()) await saver.waits.replaceMessage(threadId, key, null);
  }
}
