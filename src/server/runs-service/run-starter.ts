/** Starts the runs of the runs API, together with their event feeds and webhooks. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import type { AcceptedRun } from "../../cluster/coordinator/run-admitter.ts";
import { refuseWaitingThread } from "../../engine/driver/waits/refuse-waiting-thread.ts";
import { AgentmaticError, invalid } from "../../errors.ts";
import { timeOfScheduledRun } from "../../run/api/normalize-scheduled-run.ts";
import type { NewRunOptions, SubmitRequest } from "../../run/api/runs-api.ts";
import { checkChosenRunId } from "../../run/chain-links.ts";
import { pickDelivery } from "../../run/events/delivery-options.ts";
import { checkId, newRunId } from "../../run/ids.ts";
import { tenantOf } from "../../run/owner.ts";
import { checkKinds, checkOneOf } from "../../run/request/field-validators.ts";
import { checkValueCount } from "../../run/request/input-limits.ts";
import { normalizeRunContext } from "../../run/request/normalize-run-context.ts";
import { pickRunOptions } from "../../run/request/run-options.ts";
import { checkSettings } from "../../run/request/run-settings.ts";
import { currentGraph, type RunRecord } from "../../run/run-record.ts";
import type { SpecSummary } from "../../run/run-summary.ts";
import { type BoundRequest, whenBusyNames } from "../../run/runner-interface.ts";
import { isKeyThread } from "../../run/workflow-key.ts";
import { checkDeclaredInput } from "../../scheduler/validation/check-declared-schemas.ts";
import { resolveGraphVersion } from "../../scheduler/validation/resolve-graph-version.ts";
import type { ChainWebhooks } from "../../scheduler/webhooks/chain-webhooks.ts";
import { storeReplacementTimer } from "../../scheduler/webhooks/replacement-timer.ts";
import type { Webhooks } from "../../scheduler/webhooks/webhooks.ts";
import { encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import { type FeedRegistry, toFeedRun } from "../../storage/feed/feed-registry.ts";
import { feedDelivery } from "../../storage/feed/run-feed.ts";
import { decodeSettings } from "../../storage/waits/resumes/inherit-options.ts";

export interface RunStarterOptions {
  readonly feeds: FeedRegistry;
  readonly webhooks: Webhooks | undefined;
  readonly chainWebhooks: ChainWebhooks;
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
    const head = await this.#coordinator.saver.head(threadId);
    return head?.runId ? await this.#coordinator.saver.getRun(head.runId) : undefined;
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
    options: NewRunOptions & Partial<Pick<SubmitRequest, "graph" | "encoded">>,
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
      | "submitter"
      | "deletionMarkers"
    >,
  ): Promise<RunRecord> {
    const { version, settings } = options;
    const name = options.graph ?? previousRun?.spec.graph.name;
    if (name === undefined) throw await this.#unknownThreadError(runFields.threadId);
    // A thread takes its run's ID by default, so the error then names `runId`, the field that the caller set.
    checkId(runFields.threadId === options.runId ? "runId" : "threadId", runFields.threadId);
    // A remote runner also sends wake-ups and retries, and has checked the IDs that its own callers chose.
    if (!options.encoded) checkChosenRunId(options.runId);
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
    // A graph that encodes its own requests has checked its submissions, and also sends the wake runs of held input.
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

  /** Starts input on a thread whose earlier work may then need a final webhook. */
  async #startReplacing(request: BoundRequest): Promise<AcceptedRun> {
    const { ports } = this.#coordinator;
    const previous = await this.lastRun(request.threadId).catch(() => undefined);
    if (!previous?.spec.webhook || previous.state.status === "succeeded") return await this.#coordinator.start(request);
    const { threadId, runId = newRunId(ports.ids, threadId, tenantOf(request.context ?? {})) } = request;
    checkId("runId", runId);
    const earlierRunId = previous.spec.runId;
    const deleteTimer = await storeReplacementTimer(this.#coordinator.saver, { runId, threadId }, earlierRunId, ports);
    const handle = await this.#coordinator.start({ ...request, runId });
    void this.#reportIfReplaced(earlierRunId, { created: handle.created, end: handle.end }, deleteTimer);
    return handle;
  }

  /** Waits for the new run's end, because input that turns out to be invalid replaces nothing. */
  async #reportIfReplaced(
    runId: string,
    newRun: Pick<AcceptedRun, "created" | "end">,
    deleteTimer: () => Promise<void>,
  ): Promise<void> {
    try {
      if (!newRun.created) return await deleteTimer();
      await newRun.end;
      const replaced = await this.#options.chainWebhooks.storeIfReplaced(runId);
      if (replaced) this.report(replaced.spec);
      await deleteTimer();
    } catch (thrown) {
      const { code } = AgentmaticError.from(thrown);
      this.#coordinator.ports.logger.log("warn", "Failed to check whether new input replaced a question", {
        runId,
        code,
      });
    }
  }

  async accept(request: BoundRequest): Promise<RunRecord> {
    // A retry repeats an input that was accepted before, perhaps through `invoke`, which has no such limit.
    if (!request.chain) checkValueCount("input", request.input);
    const mayReplaceQuestion =
      this.#options.webhooks &&
      request.kind === "input" &&
      request.threadId !== request.runId &&
      !isKeyThread(request.threadId);
    const handle = await (mayReplaceQuestion ? this.#startReplacing(request) : this.#coordinator.start(request));
    const { record } = handle;
    // The coordinator that takes the run out of its line reports its end.
    if (handle.isUntracked) return record;
    if (request.events.length > 0) {
      if (handle.created) this.#options.feeds.record(toFeedRun(record.spec), request, handle);
      // This is a duplicate submission. Its unread subscription would block the run through backpressure.
      else await handle.events[Symbol.asyncIterator]().return?.();
    }
    const webhook = record.spec.webhook ?? request.webhook;
    if (webhook !== undefined) this.#options.webhooks?.watch(record.spec.runId, webhook, handle.end);
    return record;
  }
}
