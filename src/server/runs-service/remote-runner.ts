/**
 * Runs graphs through a remote runs service, with the same results as an in-process coordinator. Runs continue if this
 * process exits.
 */

import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { JoinedEvent, RunResult, RunsApi } from "../../run/api/runs-api.ts";
import { annotateAcceptedError } from "../../run/errors/idempotent-retry-advice.ts";
import { AsyncQueue } from "../../run/events/async-queue.ts";
import { type DeliveryOptions, pickDelivery } from "../../run/events/delivery-options.ts";
import { EventBacklog, eventBytes, waitForBoth } from "../../run/events/event-backpressure.ts";
import type { EventKind, RunEvent } from "../../run/events/run-event.ts";
import { cancelOnAbort } from "../../run/lifecycle/cancel-on-abort.ts";
import { pickRunOptions } from "../../run/request/run-options.ts";
import { intersectAllRules } from "../../run/residency/rule.ts";
import { anyone } from "../../run/run-record.ts";
import type { BoundRequest, RunHandle, Runner } from "../../run/runner-interface.ts";
import { deployedVersion } from "../../run/versions/graph-version.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { loadRunResult } from "../../storage/checkpoint/read/load-run-result.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { runNotFound } from "../../storage/checkpoint/store-errors.ts";
import { cursorBefore, readCursor } from "../../storage/feed/cursor.ts";
import { followResume } from "../../storage/waits/resumes/follow-resume.ts";
import { readResume } from "../../storage/waits/resumes/read-resume.ts";

/** Backpressure starts when this many events are unread. */
const maxUnreadEvents = 256;

export interface RemoteRunnerOptions {
  readonly runs: RunsApi;
  /** The store that this process shares with the remote service. */
  readonly saver: Saver;
  readonly ports: Ports;
}

export class RemoteRunner implements Runner {
  readonly #options: RemoteRunnerOptions;

  constructor(options: RemoteRunnerOptions) {
    this.#options = options;
  }

  get runs(): RunsApi {
    return this.#options.runs;
  }

  async start(request: BoundRequest, signal?: AbortSignal): Promise<RunHandle> {
    const {
      graph,
      kind,
      input,
      settings,
      fromCheckpointId,
      within = [],
      context,
      threadId,
      events,
      whenBusy,
    } = request;
    const residency = context?.residency ?? intersectAllRules(within);
    const { runs, ports } = this.#options;
    const { runId, correlationId, resumeKey, after } = await runs.submit({
      ...pickRunOptions(request),
      ...pickDelivery(request),
      threadId,
      events,
      ...(request.runId !== undefined && { runId: request.runId }),
      ...(whenBusy && { whenBusy }),
      ...((context || residency) && { context: { ...context, ...(residency && { residency }) } }),
      graph: graph.name,
      ...(graph.version !== deployedVersion && { version: graph.version }),
      encoded: { kind, input, ...(settings ? { settings } : {}) },
      ...(fromCheckpointId === undefined ? {} : { checkpointId: fromCheckpointId }),
    });
    if (request.isUnattended && !resumeKey && request.events.length === 0 && !signal) {
      // Waiting for the run would make its coordinator track it while it is in a line.
      const wait = () => this.#wait(runId, pickDelivery(request)).end;
      let end: Promise<RunEnd> | undefined;
      return {
        runId,
        events: noEvents(),
        get end() {
          end ??= wait();
          return end;
        },
      };
    }
    const followed = resumeKey
      ? await this.#followResume(request, runId, resumeKey, after)
      : this.#follow(runId, events, pickDelivery(request));
    const handle = {
      ...followed,
      end: followed.end.catch((thrown: unknown) => Promise.reject(annotateAcceptedError(thrown, runId))),
    };
    handle.end.catch(() => undefined);
    if (signal) cancelOnAbort(signal, handle.end, () => runs.cancel(runId), ports, { runId, correlationId });
    return handle;
  }

  async join(
    runId: string,
    events: readonly EventKind[],
    afterSeq = 0,
    options: DeliveryOptions = {},
  ): Promise<RunHandle> {
    // A feed also passes options that only a coordinator in this process takes.
    const delivery = pickDelivery(options);
    // Without the attempt, the service would start with a pause that it still has in memory.
    const run = events.length > 0 ? await this.#options.saver.getRun(runId, { omitInput: true }) : undefined;
    return this.#follow(runId, events, delivery, run?.state.woken && cursorBefore(run.state.woken.attempt, afterSeq));
  }

  #follow(runId: string, events: readonly EventKind[], delivery: DeliveryOptions, after?: string): RunHandle {
    return events.length > 0 ? this.#subscribe(runId, events, delivery, after) : this.#wait(runId, delivery);
  }

  /** The service has stored the resume. Its verdict is in the store. */
  async #followResume(request: BoundRequest, runId: string, key: string, after = "0"): Promise<RunHandle> {
    const { saver, ports } = this.#options;
    const run = await saver.getRun(runId, { omitInput: true });
    if (!run) throw runNotFound(runId);
    const afterSeq = readCursor("after", after).position?.seq ?? 0;
    const { answer, redirects } = readResume(request);
    const sent = { run, id: request.runId ?? key, key, afterSeq, coordinator: anyone, isPlain: !answer && !redirects };
    return await followResume(saver, { ...sent, isRepeat: false, hasWoken: false }, ports, () =>
      this.join(runId, request.events, afterSeq, request),
    );
  }

  async cancel(runId: string): Promise<void> {
    await this.#options.runs.cancel(runId);
  }

  #wait(runId: string, delivery: DeliveryOptions): RunHandle {
    const end = this.#options.runs
      .wait(runId, { encoded: true, ...delivery })
      .then((result) => this.#toRunEnd(result, delivery));
    return { runId, events: noEvents(), end };
  }

  #subscribe(
    runId: string,
    kinds: readonly EventKind[],
    delivery: DeliveryOptions,
    after: string | undefined,
  ): RunHandle {
    const { runs } = this.#options;
    const events = new AsyncQueue<RunEvent>(maxUnreadEvents);
    const backlog = new EventBacklog();
    const read = async (): Promise<RunEnd> => {
      for await (const frame of runs.join(runId, {
        events: kinds,
        encoded: true,
        ...(after && { after }),
        ...delivery,
      })) {
        if (frame.type === "end") return await this.#toRunEnd(frame, delivery);
        // The reader has stopped, so only the result is still needed.
        if (events.closed) return await this.#wait(runId, delivery).end;
        const event = toRunEvent(runId, frame);
        backlog.add(eventBytes(event));
        await waitForBoth(
          events.send(event).catch(() => undefined),
          backlog.waitForCapacity(),
        );
      }
      throw new AgentmaticError(
        "Unavailable",
        `The event stream closed before run ${runId} ended. The run continues; join it again.`,
      );
    };
    const end = read();
    end.then(
      () => events.close(),
      (thrown: unknown) => events.close(annotateAcceptedError(thrown, runId)),
    );
    return { runId, events: trackBacklog(events, backlog), end };
  }

  async #toRunEnd({ run, encoded = {} }: RunResult, { output = true }: DeliveryOptions): Promise<RunEnd> {
    const { runId, threadId, attempt, status, checkpointId = null, error = run.rejection } = run;
    const isComplete = output ? encoded.values : status !== "interrupted" || encoded.interrupts;
    if (error?.cause || (!isComplete && checkpointId !== null)) {
      // Only the store has a result that was too large to send, and all the fields of what a node has thrown.
      const record = await this.#options.saver.getRun(runId);
      if (record?.state.attempt === attempt && record.state.status === status)
        return await loadRunResult(this.#options.saver, runId, threadId, record.state);
    }
    const result = output || encoded.values ? encoded : { ...encoded, outputOmitted: true };
    return { type: "end", runId, attempt, epoch: 0, status, checkpointId, ...(error ? { error } : {}), ...result };
  }
}

async function* noEvents(): AsyncGenerator<RunEvent, void> {}

async function* trackBacklog(events: AsyncQueue<RunEvent>, backlog: EventBacklog): AsyncGenerator<RunEvent, void> {
  try {
    for await (const event of events) {
      backlog.take(eventBytes(event));
      yield event;
    }
  } finally {
    backlog.clear();
  }
}

function toRunEvent(runId: string, event: JoinedEvent): RunEvent {
  const { kind, attempt, seq, ns, node, taskId, durable, cached, encoded = new Uint8Array() } = event;
  const runEvent = { runId, kind, epoch: 0, attempt, seq, ns, node, taskId, data: encoded, ...(cached && { cached }) };
  return durable === false ? { ...runEvent, durable } : runEvent;
}
