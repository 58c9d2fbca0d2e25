import { isHeldRun } from "../../run/chain-links.ts";
import { isTerminal } from "../../run/run-record.ts";
import { readCurrentRun } from "../../storage/waits/chain/read-chain.ts";
import type { OpenThread } from "../state-graph/compiled-graph.ts";
import type { ChatRunFeed } from "./chat-run-feed.ts";

/** Stops a chat's work, whether it is running, held or paused. */
export class ChatRunCanceller {
  readonly #threadId: string;
  readonly #thread: OpenThread;
  readonly #feed: ChatRunFeed;

  constructor(threadId: string, thread: OpenThread, feed: ChatRunFeed) {
    this.#threadId = threadId;
    this.#thread = thread;
    this.#feed = feed;
  }

  /** Cancels unfinished and held runs in the given order, and waits until they have ended. */
  async cancelRuns(runIds: readonly string[]): Promise<void> {
    const runs = (await Promise.all(runIds.map((runId) => this.#thread.saver.getRun(runId)))).flatMap(
      (run) => run ?? [],
    );
    const live = runs.filter(({ state }) => !isTerminal(state.status));
    for (const run of runs.filter(isHeldRun)) await this.#thread.waits.chain.cancel(run);
    for (const { spec } of live) await this.#thread.runner.cancel!(spec.runId);
    await this.#feed.waitForRuns(live.map(({ spec }) => spec.runId));
  }

  /** Cancels the work of a submission that is paused. */
  async cancelPause(runId: string): Promise<void> {
    const { saver, waits } = this.#thread;
    // Retention may have deleted the chain's first run.
    const run = (await saver.getRun(runId)) ?? (await readCurrentRun(saver, this.#threadId));
    if (run && run.spec.runId === runId) await waits.chain.cancel(run);
  }
}
