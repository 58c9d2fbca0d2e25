/**
 * Publishes this coordinator's queue depth for autoscalers, and its stranded runs for other coordinators. It also deletes
 * the reports of dead coordinators once their runs are adopted.
 */
import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { standaloneJobIntervalsMs } from "../../../run/background-job.ts";
import { type DocumentKey, writeDocument } from "../../../run/store/collections.ts";
import type { DocumentStore } from "../../../run/store/document-store-interface.ts";
import {
  depthKey,
  depthValue,
  type RunNeeds,
  readQueueDepths,
  type StartableRuns,
} from "../../../run/store/queue-depth-reports.ts";
import type { RunStore } from "../../../run/store/run-store-interface.ts";
import { Poller } from "../../../util/concurrency/poller.ts";

export interface QueueDepthReporterOptions {
  readonly saver: Pick<DocumentStore, "getDocument" | "putDocument" | "deleteDocument" | "listDocuments"> &
    Pick<RunStore, "listRuns">;
  readonly ports: Ports;
  readonly coordinatorId: string;
  readonly waiting: () => number;
  readonly startable: () => StartableRuns;
  readonly stranded: () => readonly RunNeeds[];
  readonly isAlive: (coordinatorId: string) => boolean;
  /** True while the store has no unfinished run, so that no new report can appear. */
  readonly isIdle: () => boolean;
}

export class QueueDepthReporter {
  readonly #options: QueueDepthReporterOptions;
  readonly #key: DocumentKey;
  readonly #poller: Poller;
  /** The stored document's version: null if there is no document, undefined if unknown after a failed write. */
  #version: string | null | undefined = null;
  /** The content of the stored document, or "" if the queue was empty. */
  #published = "";
  #mayHaveReports = true;

  constructor(options: QueueDepthReporterOptions) {
    this.#options = options;
    this.#key = depthKey(options.coordinatorId);
    const { ports } = options;
    this.#poller = new Poller({
      ports,
      intervalMs: standaloneJobIntervalsMs.queueDepth,
      subject: "the queue",
      poll: () => this.#report(),
    });
  }

  start(): void {
    this.#poller.start(standaloneJobIntervalsMs.queueDepth);
  }

  reportNow(): void {
    this.#poller.pollNow();
  }

  /** Publishes a final report, because queued runs keep counting until another coordinator adopts them. */
  async close(): Promise<void> {
    const waiting = this.#options.waiting();
    const startable = this.#options.startable();
    await this.#poller.close();
    await this.#logFailure(() => this.#publish(waiting, [], startable));
  }

  async #report(): Promise<undefined> {
    const { waiting, stranded, startable } = this.#options;
    await this.#logFailure(() => this.#publish(waiting(), stranded(), startable()));
    await this.#logFailure(() => this.#deleteStaleReports());
  }

  async #publish(waiting: number, stranded: readonly RunNeeds[], startable: StartableRuns): Promise<void> {
    const { saver, ports } = this.#options;
    const value = depthValue(waiting, stranded, startable);
    const content = waiting > 0 ? new TextDecoder().decode(value) : "";
    let isCurrent = content === this.#published;
    // Stranded runs depend on the report, which another coordinator may have deleted or a failover may have lost.
    if (this.#version === undefined || stranded.length > 0) {
      const stored = (await saver.getDocument(this.#key))?.version ?? null;
      isCurrent &&= stored === this.#version;
      this.#version = stored;
    }
    if (isCurrent) return;
    const expected = this.#version;
    this.#version = undefined;
    if (waiting > 0) {
      const version = ports.ids.next();
      await writeDocument(saver, { key: this.#key, version, expected, value });
      this.#version = version;
    } else {
      if (expected !== null) await saver.deleteDocument(this.#key, expected);
      this.#version = null;
    }
    this.#published = content;
  }

  async #deleteStaleReports(): Promise<void> {
    const { saver, coordinatorId, isAlive, isIdle } = this.#options;
    if (isIdle() && !this.#mayHaveReports) return;
    const reports = await readQueueDepths(saver);
    this.#mayHaveReports = reports.length > 0 || !isIdle();
    for (const { key, version, coordinatorId: other } of reports) {
      if (other === coordinatorId || (isAlive(other) && !isIdle())) continue;
      const remaining = await saver.listRuns({ statuses: ["queued"], coordinator: other, limit: 1, omitInput: true });
      if (remaining.length === 0) await saver.deleteDocument(key, version);
    }
  }

  /** A briefly stale depth is harmless: the next report corrects it. */
  async #logFailure(work: () => Promise<void>): Promise<void> {
    try {
      await work();
    } catch (thrown) {
      const { code } = AgentmaticError.from(thrown);
      this.#options.ports.logger.log("debug", "Failed to publish the queue depth", { code });
    }
  }
}
