/**
 * Finds the parents whose children nothing will check (docs/internals/protocol.md, P33). A child log relies on its timer, and a
 * failover can lose that timer, or keep its deletion and lose the parent's wake-up. The scan visits every log that is not settled, and
 * then every run that waits for children, because its log may be settled or lost.
 */

import { AgentmaticError } from "../../errors.ts";
import { backgroundPorts, type Ports } from "../../ports.ts";
import { type BackgroundJob, jobIntervalsMs, virtualPollIntervalMs } from "../../run/background-job.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import type { ParentRef } from "../../run/run-record.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { mayRollBack } from "../../storage/checkpoint/read/may-roll-back.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { ChildLog } from "../../storage/waits/children/child-log.ts";
import { eachParent } from "../../storage/waits/children/each-parent.ts";
import { pendingWaits, readWaitingHead } from "../../storage/waits/pending-waits.ts";
import { Poller } from "../../util/concurrency/poller.ts";

export interface ChildScanOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  /** False if this process is outside the thread's regions, or leaves its runs to others. */
  readonly includesThread: (threadId: string) => Promise<boolean>;
  /** Does what the log's timer would do, which includes storing the next timer. */
  readonly checkChildren: (parent: ParentRef) => Promise<boolean>;
}

interface ScanPosition {
  /** The number of logs and runs that this scan has read. */
  readonly count: number;
  readonly afterParent?: ParentRef;
  /** Set once all logs have been read. */
  readonly afterRunId?: string;
}

const runsPerPage = 50;
/** A log takes more reads than a run. */
const logsPerPage = 10;
/** The pause after a scan grows with its length, so that a large store is read no faster than a small one. */
const minPauseMs = 60_000;
const pausePerItemMs = 2_000;
const maxPauseMs = 86_400_000;

export class ChildScan implements BackgroundJob {
  readonly #options: ChildScanOptions;
  readonly #pollers: Poller[] = [];
  #closed = false;

  constructor(options: ChildScanOptions) {
    this.#options = options;
  }

  /** Each zone has its own scan, so that an unreachable one does not delay the others. */
  start(): void {
    if (this.#pollers.length > 0 || this.#closed) return;
    for (const store of zoneStores<Saver>(this.#options.saver).filter(mayRollBack))
      this.#pollers.push(this.#startPoller(store));
  }

  async close(): Promise<void> {
    this.#closed = true;
    await Promise.all(this.#pollers.map((poller) => poller.close()));
  }

  #startPoller(store: Saver): Poller {
    const { ports } = this.#options;
    let position: ScanPosition = { count: 0 };
    const poll = async () => {
      try {
        if (position.afterRunId === undefined) position = await this.#scanLogs(store, position);
        if (position.afterRunId === undefined) return jobIntervalsMs.childScan;
        const { count, afterRunId } = await this.#scanRuns(store, position.count, position.afterRunId);
        position = afterRunId === undefined ? { count: 0 } : { count, afterRunId };
        if (afterRunId === undefined)
          return ports.timers.virtual ? virtualPollIntervalMs : minPauseMs + count * pausePerItemMs;
      } catch (thrown) {
        const { code } = AgentmaticError.from(thrown);
        if (!this.#closed) ports.logger.log("warn", "Failed to scan for unsupervised child runs; will retry", { code });
      }
      return jobIntervalsMs.childScan;
    };
    const poller = new Poller({
      ports: backgroundPorts(ports),
      intervalMs: maxPauseMs,
      subject: "unsupervised child runs",
      poll,
    });
    poller.start(jobIntervalsMs.childScan);
    return poller;
  }

  async #scanLogs(store: Saver, { count, afterParent }: ScanPosition): Promise<ScanPosition> {
    const { saver, ports, checkChildren } = this.#options;
    let read = 0;
    for await (const parent of eachParent(store, undefined, afterParent)) {
      await this.#visit(parent.threadId, async () => {
        if (!(await ChildLog.read(saver, parent, ports)).state.isSettled) await checkChildren(parent);
      });
      if (++read === logsPerPage) return { count: count + read, afterParent: parent };
    }
    return { count: count + read, afterRunId: "" };
  }

  /** The result has no `afterRunId` after the last page. */
  async #scanRuns(store: Saver, count: number, after: string): Promise<ScanPosition> {
    const { saver, checkChildren } = this.#options;
    // A store without indexes would read any number of records to fill a filtered page.
    const filter = store.searchIndex ? { statuses: ["interrupted"] as const } : {};
    const runs = await store.listRuns({ ...filter, after, limit: runsPerPage, strict: false, omitInput: true });
    for (const { spec } of runs.filter(({ state }) => state.pause)) {
      const { threadId } = spec;
      await this.#visit(threadId, async () => {
        const lists = pendingWaits(await readWaitingHead(saver, threadId)).flatMap(({ wait }) => wait.children ?? []);
        for (const runId of new Set(lists.map(({ parentRunId }) => parentRunId)))
          await checkChildren({ threadId, runId });
      });
    }
    return { count: count + runs.length, ...(runs.length === runsPerPage && { afterRunId: runs.at(-1)!.spec.runId }) };
  }

  /** Throws only if the store is unreachable. A thread that this process cannot read is left to others. */
  async #visit(threadId: string, check: () => Promise<void>): Promise<void> {
    try {
      if (!this.#closed && (await this.#options.includesThread(threadId))) await check();
    } catch (thrown) {
      if (isInfrastructureError(thrown)) throw thrown;
    }
  }
}
