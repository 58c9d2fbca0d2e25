/**
 * Publishes this coordinator's queue depth in the store for autoscalers, and deletes the reports of dead coordinators
 * once their runs are adopted.
 */
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { type DocumentKey, writeDocument } from "../../run/store/collections.ts";
import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import { depthKey, depthValue, readQueueDepths } from "../../run/store/queue-depth-reports.ts";
import type { RunStore } from "../../run/store/run-store-interface.ts";

export interface QueueDepthReporterOptions {
  readonly saver: Pick<DocumentStore, "getDocument" | "putDocument" | "deleteDocument" | "listDocuments"> &
    Pick<RunStore, "listRuns">;
  readonly ports: Ports;
  readonly coordinatorId: string;
  readonly waiting: () => number;
  readonly isAlive: (coordinatorId: string) => boolean;
  /** True while the store has no unfinished run, so that no new report can appear. */
  readonly isIdle: () => boolean;
}

/** Frequent enough for autoscalers, which poll at most every 15 seconds. */
const reportIntervalMs = 5_000;

export class QueueDepthReporter {
  readonly #options: QueueDepthReporterOptions;
  readonly #key: DocumentKey;
  /** The stored document's version: null if there is no document, undefined if unknown after a failed write. */
  #version: string | null | undefined = null;
  #publishedDepth = 0;
  #mayHaveReports = true;
  #cancelTimer: (() => void) | undefined;
  #running: Promise<void> | undefined;
  #closed = false;

  constructor(options: QueueDepthReporterOptions) {
    this.#options = options;
    this.#key = depthKey(options.coordinatorId);
  }

  start(): void {
    if (this.#closed) return;
    this.#cancelTimer ??= this.#options.ports.timers.after(reportIntervalMs, () => {
      this.#running = this.#report().finally(() => {
        this.#cancelTimer = undefined;
        this.start();
      });
    });
  }

  /** Publishes a final report, because queued runs keep counting until another coordinator adopts them. */
  async close(): Promise<void> {
    const waiting = this.#options.waiting();
    this.#closed = true;
    this.#cancelTimer?.();
    await this.#running;
    await this.#logFailure(() => this.#publish(waiting));
  }

  async #report(): Promise<void> {
    await this.#logFailure(() => this.#publish(this.#options.waiting()));
    await this.#logFailure(() => this.#deleteStaleReports());
  }

  async #publish(waiting: number): Promise<void> {
    const { saver, ports } = this.#options;
    if (this.#version === undefined) this.#version = (await saver.getDocument(this.#key))?.version ?? null;
    else if (waiting === this.#publishedDepth) return;
    const expected = this.#version;
    this.#version = undefined;
    if (waiting > 0) {
      const version = ports.ids.next();
      await writeDocument(saver, { key: this.#key, version, expected, value: depthValue(waiting) });
      this.#version = version;
    } else {
      if (expected !== null) await saver.deleteDocument(this.#key, expected);
      this.#version = null;
    }
    this.#publishedDepth = waiting;
  }

  async #deleteStaleReports(): Promise<void> {
    const { saver, coordinatorId, isAlive, isIdle } = this.#options;
    if (isIdle() && !this.#mayHaveReports) return;
    const reports = await readQueueDepths(saver);
    this.#mayHaveReports = reports.length > 0 || !isIdle();
    for (const { key, version, coordinatorId: other } of reports) {
      if (other === coordinatorId || (isAlive(other) && !isIdle())) continue;
      const remaining = await saver.listRuns({ statuses: ["queued"], coordinator: other, limit: 1 });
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
