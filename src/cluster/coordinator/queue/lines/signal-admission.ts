/**
 * Implements `submit(input, { signal })` (docs/internals/lines.md). If the key is free, admission stores the signal and then a new run.
 * Otherwise the signal joins the key's unfinished run, which may succeed without ever waiting for it. So that it is not lost:
 *
 * 1. The sender marks that run with `passesSignals`, stores a receipt, and sends the signal with a copy of its submission.
 * 2. A marked run that succeeds keeps its key while such a signal is unconsumed.
 * 3. `passOn` starts a new run from the first signal's submission, copies the signals to it, and deletes the originals.
 */

import { AgentmaticError, invalid } from "../../../../errors.ts";
import type { Ports } from "../../../../ports.ts";
import { isDeclaredRunId } from "../../../../run/declared-run-id.ts";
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
import {
  type OutgoingSignal,
  repeatsWaitingSignal,
  sendSignal,
} from "../../../../storage/waits/messages/send-signal.ts";
import { chooseReceiver, readReceiverId, receiptKeyOf } from "../../../../storage/waits/messages/signal-receipts.ts";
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

type JoiningSignal = Required<Omit<OutgoingSignal, "threadId" | "runId">>;

/** No later try can admit a submission that has failed with one of these. */
const permanentCodes = ["InvalidArgument", "AlreadyExists", "NotFound"] as const;

/** Stops the admission of a new run, because a simultaneous repetition has sent the signal to another run. */
class ReceiverChanged extends Error {}

export class SignalAdmission {
  readonly #host: SignalHost;
  /** The calls of `passOn` that are in progress, by the ID of the succeeded run. */
  readonly #passing: Map<string, Promise<void>> = new Map();

  constructor(host: SignalHost) {
    this.#host = host;
  }

  /** Calls `admit` for a request that joins its key, until the request's signal, if it has one, is stored with a run. */
  async admit(given: BoundRequest, admit: (request: BoundRequest) => Promise<Admission>): Promise<Admission> {
    const { signal, ...settings }: RunSettings & { readonly signal?: unknown } = decodeSettings(given);
    if (signal === undefined) return await admit(given);
    const { saver, ports } = this.#host;
    const { threadId, context = {}, within = [], input } = given;
    const { runId = newRunId(ports.ids, threadId, tenantOf(context)) } = given;
    checkStartSignal(signal, { transaction: given.transaction });
    if (isDeclaredRunId(runId))
      throw invalid(
        "signal",
        "may have to start a new run, which the workflow's runId option forbids. Signal the run through its handle, or pass your own runId to allow a separate run",
      );
    const [name, payload = null] = signal;
    // The payload stays out of the run's record, so that it can be erased by itself.
    const request = { ...given, runId, settings: encodeValue(settings, "context") };
    const options = { ...ownerOf(context), idempotencyKey: hashJson([runId, stringifyTagged(payload, "signal")], 32) };
    const sendSignals = () => sendSignal(saver, { threadId: runId, name, payload, options }, ports);
    const submission = { ...pickRunOptions(given), threadId, input, context, within, settings: request.settings };
    const joining = { name, payload, options, submission };
    const receiptKey = receiptKeyOf(threadId, name, options.idempotencyKey);
    for (;;) {
      const knownId = await readReceiverId(saver, receiptKey);
      const choose = (receiverId: string) => chooseReceiver(saver, receiptKey, knownId, receiverId, ports);
      const known = knownId === undefined || knownId === runId ? undefined : await saver.getRun(knownId);
      if (known && (await this.#sendAgain(known, joining))) return { record: known, created: false, isJoined: true };
      const successor = known && (await saver.getRun(passedRunIdOf(known.spec), { omitInput: true }));
      if (successor) {
        await choose(successor.spec.runId);
        continue;
      }
      const startWithSignal = async () => {
        if (!(await choose(runId))) throw new ReceiverChanged();
        await sendSignals();
      };
      // An earlier try that has chosen to start a run may still store it, so this one must not join another run.
      const own = { ...request, sendSignals: startWithSignal, ...(knownId === runId && { whenBusy: "hold" as const }) };
      const admitted = await admit(own).catch((thrown: unknown) => {
        if (!(thrown instanceof ReceiverChanged)) throw thrown;
      });
      if (!admitted) continue;
      const { record } = admitted;
      if (!admitted.isJoined) {
        if (!admitted.created) await sendSignals();
        return admitted;
      }
      // The earlier signals come first.
      if (record.state.status === "succeeded") await this.passOn(record);
      else if ((await this.#noteSignal(record)) && (await choose(record.spec.runId)))
        if (await this.#send(record, joining)) return admitted;
    }
  }

  /** Sends a repeated signal to the run that its receipt names. Returns false if that run has ended, and has neither taken nor kept it. */
  async #sendAgain(run: RunRecord, signal: JoiningSignal): Promise<boolean> {
    const { saver, enforcer } = this.#host;
    await enforcer.checkRunReader(run.spec);
    const isWaiting = await repeatsWaitingSignal(saver, { ...signal, threadId: run.spec.threadId });
    return isWaiting || (await this.#send(run, signal));
  }

  /** Returns false if the run has ended without having this signal. */
  async #send(run: RunRecord, signal: JoiningSignal): Promise<boolean> {
    const { saver, ports, enforcer } = this.#host;
    const { threadId, runId } = run.spec;
    const { context, within = [] } = signal.submission;
    // The signal becomes part of the thread, so the caller's rules narrow the thread's.
    for (const rule of [context?.residency, ...within]) await enforcer.checkThread(threadId, rule);
    try {
      // A halted run has failed, and only its retry can take a signal.
      await sendSignal(saver, { ...signal, threadId, runId: isHaltedRun(run) ? undefined : runId }, ports);
      return true;
    } catch (thrown) {
      const current = await saver.getRun(runId, { omitInput: true });
      const isOver = !current || (isEnding(current.state.status) && !isHaltedRun(current));
      if (isOver && AgentmaticError.is(thrown, "FailedPrecondition", "NotFound")) return false;
      throw thrown;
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
