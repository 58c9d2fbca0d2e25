/**
 * Keeps the runs that are queued behind a paused run out of the coordinators' memory and sweeps, because a pause can last for months (P15).
 *
 * Such a run gets the coordinator ID `held`. The run ahead of it first gets a note, so that whoever sees that run end knows to look
 * for it, and other ends cost no query. A slow scan covers a crash between the two.
 */

import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { addNote, adopt } from "../../../run/lifecycle/state-transitions.ts";
import { logNames, noteOf, type RunRecord, type RunState } from "../../../run/run-record.ts";
import type { RunSummary } from "../../../run/run-summary.ts";
import { zoneStores } from "../../../run/store/document-index.ts";
import { held } from "../../../run/store/in-line.ts";
import { eachRun, maxRunsPerQuery, type RunQuery } from "../../../run/store/run-store-interface.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";

export interface HeldInputOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  /** Tracks and reconciles a run, if this process may execute it. */
  readonly takeOver: (record: RunRecord) => void;
}

const page = { limit: maxRunsPerQuery, omitInput: true, strict: false } as const;
const heldRuns: RunQuery = { ...page, statuses: ["queued"], coordinator: held };

export class HeldInput {
  readonly #options: HeldInputOptions;

  constructor(options: HeldInputOptions) {
    this.#options = options;
  }

  /**
   * Returns the record of a queued run that is behind a paused one, or undefined for any other. A run with a timeout keeps its
   * coordinator, which has to expire it. If the returned record is active, the run ahead has just ended, and the caller must start it.
   */
  async hold(run: RunRecord): Promise<RunRecord | undefined> {
    const { saver, ports } = this.#options;
    const { runId, threadId, displaces, deadlineMs } = run.spec;
    if (run.active || displaces) return undefined;
    const holder = await this.#findPausedHolder(threadId);
    if (!holder || deadlineMs !== undefined) return holder && run;
    const note = addNote(holder, { holdsInput: true }, ports.clock.wallMs());
    if (!noteOf(holder.state).holdsInput && !(await saver.waits.replaceRun(holder, { state: note }))) return undefined;
    return await saver.updateRun(runId, adopt(run, held));
  }

  async isBehindPause({ spec }: RunSummary): Promise<boolean> {
    const holder = await this.#findPausedHolder(spec.threadId);
    return holder !== undefined && noteOf(holder.state).holdsInput === true;
  }

  async #findPausedHolder(threadId: string): Promise<RunRecord | undefined> {
    const paused = await this.#options.saver.listRuns({ ...page, threadId, statuses: ["interrupted"] });
    return paused.find(({ active }) => active);
  }

  /** Returns the state with which a coordinator takes a held run. More may be held behind it. */
  adoptedState(run: RunRecord, coordinator: string): RunState {
    return { ...addNote(run, { holdsInput: true }, this.#options.ports.clock.wallMs()), coordinator };
  }

  /** Call this when a run has ended or paused. It starts the thread's first held run, if that is its turn. Never rejects. */
  async startNext({ spec, state }: RunSummary): Promise<void> {
    const { saver, ports, takeOver } = this.#options;
    if (!noteOf(state).holdsInput) return;
    try {
      const runs = await saver.listRuns({ ...heldRuns, threadId: spec.threadId });
      const [first] = runs.toSorted((a, b) => a.ticket - b.ticket);
      if (first) takeOver(first);
    } catch (thrown) {
      const fields = { ...logNames(spec), code: AgentmaticError.from(thrown).code };
      ports.logger.log("warn", "Failed to start a held run; will retry", fields);
    }
  }

  /** Starts every held run whose turn has come. An unreachable zone does not delay the others. */
  async scan(includes: (record: RunRecord) => boolean): Promise<void> {
    const { saver, takeOver } = this.#options;
    await Promise.all(
      zoneStores<Saver>(saver).map(async (store) => {
        for await (const run of eachRun(store, heldRuns)) if (run.active && includes(run)) takeOver(run);
      }),
    );
  }
}
