/** Starts the runs of the runs API, together with their event feeds and webhooks. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { resolveGraphVersion } from "../../cluster/coordinator/graph-versions/resolve-graph-version.ts";
import type { AcceptedRun } from "../../cluster/coordinator/run-admitter.ts";
import { textToUserMessage } from "../../engine/state/validate-updates.ts";
import { AgentmaticError, invalid } from "../../errors.ts";
import { timeOfScheduledRun } from "../../run/api/normalize-scheduled-run.ts";
import type { NewRunOptions, SubmitRequest } from "../../run/api/runs-api.ts";
import { pickDelivery } from "../../run/events/delivery-options.ts";
import { checkChosenRunId } from "../../run/former-records.ts";
import { checkId } from "../../run/ids.ts";
import { checkKinds, checkOneOf } from "../../run/request/field-validators.ts";
import { checkValueCount } from "../../run/request/input-limits.ts";
import { normalizeRunContext } from "../../run/request/normalize-run-context.ts";
import { pickRunOptions } from "../../run/request/run-options.ts";
import { checkSettings } from "../../run/request/run-settings.ts";
import { checkSteeringRequest } from "../../run/request/steering-request.ts";
import { currentGraph, type RunRecord } from "../../run/run-record.ts";
import type { SpecSummary } from "../../run/run-summary.ts";
import { type BoundRequest, whenBusyNames } from "../../run/runner-interface.ts";
import { checkDeclaredInput } from "../../scheduler/validation/check-declared-schemas.ts";
import type { Webhooks } from "../../scheduler/webhooks/webhooks.ts";
import { decodeValue, encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import { type FeedRegistry, toFeedRun } from "../../storage/feed/feed-registry.ts";
import { feedDelivery } from "../../storage/feed/run-feed.ts";
import { refuseWaitingThread } from "../../storage/waits/refuse-waiting-thread.ts";
import { decodeSettings } from "../../storage/waits/resumes/inherit-options.ts";
import { continuesWork } from "../../storage/waits/resumes/read-resume.ts";
import { readWriter } from "../../storage/waits/thread-runs/read-writer.ts";
import { checkBypassesNoRule } from "./with-declared-run-id.ts";

export interface RunStarterOptions {
  readonly feeds: FeedRegistry;
  readonly webhooks: Webhooks | undefined;
}

/** The record of the run that a request has started or continued. */
export interface StartedRun extends RunRecord, Pick<AcceptedRun, "resume"> {
  /** Returns the end of the attempt that applies the request. */
  readEnd(): AcceptedRun["end"];
}

export class RunStarter {
  readonly #coordinator: CoordinatorCore;
  readonly #options: RunStarterOptions;

  constructor(coordinator: CoordinatorCore, options: RunStarterOptions) {
    this.#coordinator = coordinator;
    this.#options = options;
  }

  /** Returns the run that last wrote to the thread. Its graph is the default for the next run. */
  async lastRun(threadId: string): Promise<RunRecord | undefined> {
    checkId("threadId", threadId);
    const { saver } = this.#coordinator;
    return await readWriter(saver, threadId, (await saver.head(threadId))?.runId, { omitInput: true });
  }

  /** Detects a run ID that was passed as a thread ID. Callers confuse the two, because they are equal by default. */
  async #unknownThreadError(threadId: string): Promise<AgentmaticError> {
    const run = await this.#coordinator.saver.getRun(threadId, { omitInput: true });
    if (!run || run.spec.threadId === threadId)
      return invalid("graph", `is required, because thread ${threadId} has no previous run`);
    const text = `threadId: is the ID of a run; pass "${run.spec.threadId}", the ID of its thread`;
    return new AgentmaticError("InvalidArgument", text, {
      details: { field: "threadId", threadId: run.spec.threadId },
    });
  }

  /** Validates a request, chooses its graph version and accepts it. */
  async start(
    options: NewRunOptions & Partial<Pick<SubmitRequest, "graph" | "encoded" | "hasGeneratedId">>,
    previousRun: RunRecord | undefined,
    runFields: Pick<
      BoundRequest,
      | "threadId"
      | "kind"
      | "input"
      | "fromCheckpointId"
      | "settings"
      | "within"
      | "subject"
      | "mustBeOpen"
      | "submitter"
      | "deletionMarkers"
    >,
  ): Promise<StartedRun> {
    if (options.whenBusy === "steer") {
      const given = runFields.kind === "input" && decodeValue(runFields.input);
      // The run ahead of this one takes its message from the stored input.
      const messages = typeof given === "string" ? { messages: [textToUserMessage(given)] } : undefined;
      checkSteeringRequest(messages ?? given, runFields.fromCheckpointId, options.settings?.start);
      const fields = messages ? { ...runFields, input: encodeValue(messages) } : runFields;
      const settings = { ...options.settings, steering: true };
      return await this.start({ ...options, whenBusy: "hold", settings }, previousRun, fields);
    }
    const { version, settings } = options;
    const name = options.graph ?? previousRun?.spec.graph.name;
    if (name === undefined) throw await this.#unknownThreadError(runFields.threadId);
    // A thread takes its run's ID by default, so the error then names `runId`, the field that the caller set.
    checkId(runFields.threadId === options.runId ? "runId" : "threadId", runFields.threadId);
    checkChosenRunId(options.runId);
    if (version !== undefined) checkId("version", version);
    if (settings !== undefined) checkSettings(settings);
    checkOneOf("whenBusy", options.whenBusy, whenBusyNames);
    const { rejections } = this.#coordinator;
    await rejections.watch(this.#coordinator.connect());
    const last = previousRun?.spec.graph.name === name ? currentGraph(previousRun).version : undefined;
    const graph =
      version === undefined
        ? await rejections.watch(resolveGraphVersion(this.#coordinator, name, runFields.threadId, last))
        : { name, version };
    // Only a schedule's tick has `deletionMarkers`. It skips this check, because no caller would receive the error.
    if (runFields.kind === "input" && !options.encoded && !runFields.deletionMarkers)
      await checkBypassesNoRule(this.#coordinator, graph, runFields.threadId, options);
    const { context, whenBusy, webhook, events = [] } = options;
    if (webhook !== undefined) this.#requireWebhooks().checkUrl(webhook);
    checkKinds("events", events);
    const { runId } = options;
    const request: BoundRequest = {
      ...runFields,
      graph,
      events,
      ...pickDelivery(options),
      ...feedDelivery,
      ...(runId === undefined ? {} : { runId }),
      ...(context ? { context: normalizeRunContext(context) } : {}),
      ...(whenBusy ? { whenBusy } : {}),
      ...pickRunOptions(options),
      ...(settings && Object.keys(settings).length > 0 ? { settings: encodeValue(settings, "settings") } : {}),
    };
    // A schedule's tick has no sender to tell, so it becomes a failed run instead.
    if (request.kind === "input" && !options.encoded && !request.deletionMarkers)
      await checkDeclaredInput(this.#coordinator, request);
    // A graph that encodes its own requests has checked its submissions.
    if (request.kind === "input" && !options.encoded && request.fromCheckpointId === undefined)
      await this.#refuseWaitingThread(request);
    if (!request.deletionMarkers) return await this.accept(request);
    const tickSettings = { ...decodeSettings(request), scheduledAtMs: timeOfScheduledRun(runId!) };
    return await this.accept({ ...request, settings: encodeValue(tickSettings, "settings") });
  }

  #refuseWaitingThread(request: BoundRequest): Promise<void> {
    const { saver, enforcer, ports } = this.#coordinator;
    return refuseWaitingThread(request, ports, async () =>
      enforcer.isInside(await enforcer.threadRule(request.threadId)) ? saver : undefined,
    );
  }

  #requireWebhooks(): Webhooks {
    if (this.#options.webhooks) return this.#options.webhooks;
    throw new AgentmaticError(
      "FailedPrecondition",
      "webhook: webhooks are disabled. Set webhooks.secret on the coordinator.",
    );
  }

  /** Delivers the webhook of a run that has ended, without waiting for the next poll. */
  report({ runId, webhook }: SpecSummary): void {
    if (webhook !== undefined) this.#options.webhooks?.onRunEnded(runId, webhook);
  }

  /** Hands the request to the coordinator, then records the run's events in a feed and watches for its end if it has a webhook. */
  async accept(request: BoundRequest): Promise<StartedRun> {
    checkValueCount("input", request.input);
    const handle = await (request.events.length > 0 && continuesWork(request)
      ? this.#startRecorded(request)
      : this.#coordinator.start(request));
    const { record, resume } = handle;
    const started = { ...record, resume, readEnd: () => handle.end };
    // The coordinator that takes the run out of its line reports its end.
    if (handle.isUntracked) return started;
    if (request.events.length > 0) {
      if (handle.created && !resume) this.#options.feeds.record(toFeedRun(record), request, handle);
      // A repeated submission or a resume has its feed already. An unread subscription would block the run through backpressure.
      else await handle.events[Symbol.asyncIterator]().return?.();
    }
    const webhook = record.spec.webhook ?? request.webhook;
    if (webhook !== undefined) this.#options.webhooks?.watch(record.spec.runId, webhook, handle.end);
    return started;
  }

  /** Records the attempt that applies a resume. A feed cannot use the resume's handle, whose end is the verdict for its sender. */
  async #startRecorded(request: BoundRequest): Promise<AcceptedRun> {
    const stopExpecting = this.#options.feeds.expectWakeUps(request.threadId, request.events, pickDelivery(request));
    const starting = this.#coordinator.start(request);
    starting.then(({ end }) => end).then(stopExpecting, stopExpecting);
    return await starting;
  }
}
