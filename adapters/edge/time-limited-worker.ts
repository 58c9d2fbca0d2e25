/** A worker that the platform will stop at a known time. It counts the attempts that this limit cuts off. */

import type { ActiveRun } from "../../src/cluster/worker/run-execution-slots.ts";
import { Worker, type WorkerOptions } from "../../src/cluster/worker/worker.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { deadState, handOff, isPoison } from "../../src/run/lifecycle/state-transitions.ts";
import { anyone, logNames, type RunRecord } from "../../src/run/run-record.ts";
import { isDone } from "../../src/storage/checkpoint/commit-types.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { mustDeadLetter } from "../../src/storage/waits/thread-runs/needs-cleanup.ts";
import { overrideMethods } from "../../src/util/override-methods.ts";

/** The time for recording the cut-offs. Any run that is left after it gets an ordinary hand-off. */
const recordingMs = 2_000;

export class TimeLimitedWorker extends Worker {
  readonly #runs: Set<ActiveRun> = new Set();
  /** The threads whose current attempt has finished a task. An entrypoint makes such progress without any commit. */
  readonly #progressed: Set<string>;

  constructor(options: WorkerOptions) {
    const progressed = new Set<string>();
    const putWrites: Saver["putWrites"] = (requests) => {
      for (const { fence, writes } of requests) if (writes.some(isDone)) progressed.add(fence.threadId);
      return options.saver.putWrites(requests);
    };
    super({ ...options, saver: overrideMethods<Saver>(options.saver, { putWrites }) });
    this.#progressed = progressed;
  }

  override take(...args: Parameters<Worker["take"]>): ActiveRun {
    const run = super.take(...args);
    this.#runs.add(run);
    this.#progressed.delete(run.dispatch.threadId);
    void run.end.then(() => this.#runs.delete(run));
    return run;
  }

  /** Hands each run off after its current step, and cuts off the steps that take longer than `graceMs`. */
  override async drain(graceMs: number): Promise<void> {
    const drained = super.drain(graceMs + recordingMs);
    // A step that started now could be cut off, whereas a later invocation has its whole time for it.
    this.drainPolicy.start(0);
    const cancelTimer = this.ports.timers.after(graceMs, () => {
      for (const run of this.#runs) void this.#cutOff(run);
    });
    await drained;
    cancelTimer();
  }

  waitUntilIdle(): Promise<void> {
    return new Promise((resolve) => {
      const check = () => {
        if (this.active > 0) return;
        unsubscribe();
        resolve();
      };
      const unsubscribe = this.onChange(check);
      check();
    });
  }

  async #cutOff({ dispatch: { runId, context } }: ActiveRun): Promise<void> {
    try {
      const record = await this.saver.getRun(runId);
      if (record?.state.status !== "running" || record.state.owner !== this.id) return;
      await this.#recordCutOff(record);
    } catch (thrown) {
      const { code } = AgentmaticError.from(thrown);
      this.ports.logger.log("warn", "Failed to record a cut-off", { ...logNames({ runId, ...context }), code });
    }
  }

  /** Unlike a deploy, the limit would stop every attempt, so it counts towards `maxAttempts` as a lost worker does (P14). */
  async #recordCutOff(record: RunRecord): Promise<void> {
    const { saver, ports } = this;
    const { spec, state } = record;
    const handOffAs = (reason: "lost" | "drained") =>
      handOff(record, state.coordinator ?? anyone, reason, ports.clock.wallMs());
    // The progress of a dead letter's cleanup must not revive the run.
    const afterProgress = isPoison(state, spec.maxAttempts) ? state.poison : 0;
    const poison = this.#progressed.has(spec.threadId) ? afterProgress : handOffAs("lost").poison;
    const next = { ...handOffAs("drained"), poison, coordinator: state.coordinator };
    if (state.cancelRequested || !(await mustDeadLetter(saver, record, next)))
      return void (await saver.updateRun(spec.runId, next));
    const message = `Run ${spec.runId}: ${next.poison} attempts in a row ended without progress, the last at the platform's time limit. Shorten the step, raise maintenanceLimitMs, or use a long-lived worker.`;
    const outcome = { checkpointId: null, error: { code: "DeadLettered", message } } as const;
    await this.enforcer.auditWriter.update(record, { ...deadState(record, next.poison, next.history), outcome });
  }
}
