/** A coordinator that leaves accepted runs unassigned, so that the first request to join one executes it. */

import { CoordinatorCore } from "../../src/cluster/coordinator/coordinator-core.ts";
import type { CoordinatorOptions } from "../../src/cluster/coordinator/options.ts";
import type { AcceptedRun } from "../../src/cluster/coordinator/run-admitter.ts";
import type { BoundRequest } from "../../src/run/runner-interface.ts";
import { continuesWork } from "../../src/storage/waits/resumes/read-resume.ts";

export interface AcceptedRunListener {
  /** Without it, every run starts at once. */
  readonly onUnassigned: ((runId: string) => void) | undefined;
  readonly onStarted: (run: AcceptedRun) => void;
}

export class RequestCoordinator extends CoordinatorCore {
  readonly #listener: AcceptedRunListener;

  constructor(options: CoordinatorOptions, listener: AcceptedRunListener) {
    super(options);
    this.#listener = listener;
  }

  override async start(request: BoundRequest): Promise<AcceptedRun> {
    const { onUnassigned } = this.#listener;
    // No client is about to join a child, and its parent spends subrequests on polling while it waits. The sender
    // of a resume waits for its run's verdict.
    if (!onUnassigned || request.parent || continuesWork(request)) return await this.startNow(request);
    const record = await this.accept(request);
    const { runId } = record.spec;
    onUnassigned(runId);
    return { runId, record, created: false, events: noEvents, end: new Promise(() => {}) };
  }

  async startNow(request: BoundRequest, signal?: AbortSignal): Promise<AcceptedRun> {
    const run = await super.start(request, signal);
    this.#listener.onStarted(run);
    return run;
  }
}

const noEvents: AsyncIterable<never> = {
  [Symbol.asyncIterator]: () => {
    const done = async () => ({ done: true as const, value: undefined });
    return { next: done, return: done };
  },
};
