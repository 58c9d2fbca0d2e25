/**
 * Keeps a run's frames from a coordinator that the thread's residency rule excludes. Another run may narrow the rule at any
 * time, so it is read again after each batch of frames was produced.
 */
import { AgentmaticError } from "../../../errors.ts";
import { sleep } from "../../../ports.ts";
import { transientCodes } from "../../../run/errors/transient-store-errors.ts";
import { allowsRegion } from "../../../run/residency/rule.ts";
import type { RunEnd, ToCoordinator } from "../../../run/worker-protocol-types.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../../util/backoff.ts";
import { isSameRegion } from "../../../util/region-names.ts";
import type { RunExecutionSlots } from "../run-execution-slots.ts";

/** The frames that hold a run's data. */
export type ContentFrame = Extract<ToCoordinator, { readonly type: "events" | "replayed" | "end" }>;

export interface FrameSink {
  send(frame: ContentFrame): void;
  /** Releases the buffer space of a frame that is not sent. */
  drop(frame: ContentFrame): void;
}

const retryBackoff: BackoffPolicy = { initialMs: 50, maxMs: 1_000 };

export class ResidencyFrameFilter {
  readonly #worker: RunExecutionSlots;
  readonly #region: string;
  readonly #sink: FrameSink;
  /** The frames that wait for a check, by run. The sender's event backlog limits their size. */
  readonly #waiting: Map<string, ContentFrame[]> = new Map();

  /**
   * Returns undefined if no rule can exclude the coordinator, since every rule includes the store's region, or if it is of
   * a release that does not state its region.
   */
  static ifNeeded(
    worker: RunExecutionSlots,
    region: string | undefined,
    sink: FrameSink,
  ): ResidencyFrameFilter | undefined {
    if (region === undefined) return undefined;
    const { store } = worker.info;
    const mayBeExcluded = store.shared && store.region !== "" && !isSameRegion(region, store.region);
    return mayBeExcluded ? new ResidencyFrameFilter(worker, region, sink) : undefined;
  }

  constructor(worker: RunExecutionSlots, region: string, sink: FrameSink) {
    this.#worker = worker;
    this.#region = region;
    this.#sink = sink;
  }

  /** Each run's frames keep their order. */
  push(runId: string, frame: ContentFrame): void {
    const waiting = this.#waiting.get(runId);
    if (waiting) waiting.push(frame);
    else void this.#drain(runId, [frame]);
  }

  async #drain(runId: string, waiting: ContentFrame[]): Promise<void> {
    this.#waiting.set(runId, waiting);
    while (waiting.length > 0) {
      const batch = waiting.splice(0);
      const code = await this.#findRefusal(runId);
      for (const frame of batch) {
        if (code) this.#withhold(runId, frame, code);
        else this.#sink.send(frame);
      }
    }
    this.#waiting.delete(runId);
  }

  /** Waits out a store outage only while the attempt lasts, so that the coordinator hears of its end. */
  async #findRefusal(runId: string): Promise<"ResidencyViolation" | "Unavailable" | undefined> {
    const { enforcer, ports } = this.#worker;
    for (let retries = 0; ; retries++) {
      const threadId = this.#worker.find(runId)?.dispatch.threadId;
      try {
        const rule = await (threadId === undefined ? enforcer.ruleOf(runId) : enforcer.threadRule(threadId));
        return !rule || allowsRegion(rule, this.#region) ? undefined : "ResidencyViolation";
      } catch (thrown) {
        if (threadId === undefined || !AgentmaticError.is(thrown, ...transientCodes)) return "Unavailable";
      }
      await sleep(ports.timers, exponentialDelayMs(retryBackoff, retries));
    }
  }

  /** An end without a result makes the coordinator read the run's record, and release the run if the rule excludes it. */
  #withhold(runId: string, frame: ContentFrame, code: "ResidencyViolation" | "Unavailable"): void {
    this.#sink.drop(frame);
    if (frame.type === "replayed") {
      this.#sink.send({ ...frame, events: [], found: false });
      return;
    }
    const { attempt } = frame.type === "end" ? frame : frame.events[0]!;
    // The reason for a hand-off decides whether the attempt counts as failed.
    const handoffCode = frame.type === "end" && frame.status === "queued" ? frame.error?.code : undefined;
    const error = {
      code: handoffCode ?? code,
      message: "The thread's residency rule excludes this coordinator, or cannot be read.",
    };
    const end: RunEnd = { type: "end", runId, attempt, epoch: 0, status: "queued", checkpointId: null, error };
    this.#sink.send(end);
  }
}
