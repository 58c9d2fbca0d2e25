/** Processes due reminders, which start delayed runs, time out waiting runs, and finish permit transfers that a crash interrupted. */

import { AgentmaticError } from "../../../../errors.ts";
import type { Ports } from "../../../../ports.ts";
import { standaloneJobIntervalsMs } from "../../../../run/background-job.ts";
import { writeDocument } from "../../../../run/store/collections.ts";
import { zoneStores } from "../../../../run/store/document-index.ts";
import { type DocumentStore, headPrefix, type StoredDocument } from "../../../../run/store/document-store-interface.ts";
import { dueTimeOf } from "../../../../run/store/timer-documents.ts";
import { mayRollBack } from "../../../../storage/checkpoint/read/may-roll-back.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import { Line, type LineHost, type ResumeOutcome } from "../../../../storage/waits/lines/line.ts";
import {
  decodeEntry,
  decodeReminder,
  deleteLineDocument,
  encodeReminder,
  entriesOf,
  entryPrefix,
  loadHead,
  type Reminder,
  type Replaces,
  readHead,
  readHolders,
  reminderDelayMs,
  reminderPrefix,
} from "../../../../storage/waits/lines/line-documents.ts";
import { Poller } from "../../../../util/concurrency/poller.ts";
import type { RunScope } from "../../recovery/run-scope.ts";
import { LineRepair } from "./line-repair.ts";
import type { OpenLines } from "./open-lines.ts";

export interface LineSweeperOptions extends Omit<LineHost, "resume"> {
  readonly saver: Saver;
  readonly open: OpenLines;
  readonly scope: RunScope;
  readonly isTracked: (runId: string) => boolean;
  resume(runId: string, line?: string): Promise<ResumeOutcome>;
  /** Resolves with false if only a process in another region may replace the run. */
  replace(runId: string, replaces: Replaces, replacedBy: string | undefined): Promise<boolean>;
  /** Acts on a `requestLoan`. Resolves with false as `replace` does. */
  lend(runId: string, lender: string): Promise<boolean>;
  /** Whether this process has a workflow with a key, a limit or a throttle. */
  readonly declaresLines: () => boolean;
  /** False while this process should leave the store's reminders to others. */
  readonly mayReadReminders: () => boolean;
}

const scanIntervalMs = 10_000;
const remindersPerPage = 64;
/** A periodic scan makes up for lost reminders. It reads up to this many heads, and inspects this many holders of each. */
const headsPerScan = 25;
const holdersPerScan = 16;
/** The most holders that a reminder lists. With more, it omits the list, which means all holders. */
const maxNamedHolders = 200;
const maxForeignReminders = 100_000;

export class LineSweeper {
  readonly #options: LineSweeperOptions;
  readonly #poller: Poller;
  readonly #pollerPorts: Ports;
  readonly #scanAfter: Map<DocumentStore, string | undefined> = new Map();
  /** The keys of due reminders that this preview must skip. They are cached, because in a copied store no process deletes them. */
  readonly #foreign: Set<string> = new Set();
  /** One for each store that can fail over. */
  readonly #repairs: Poller[] = [];
  /** When this process started or last acted on a reminder, in monotonic time. */
  #lastWorkMs = 0;
  #nextScanMs = 0;
  /** When the next sweep is planned, in wall-clock time. Infinite during a sweep, whose reads may miss a new reminder. */
  #nextSweepMs = Number.POSITIVE_INFINITY;
  /** Until a line has been seen, the store is read less often. */
  #hasSeenLines = false;
  #closed = false;

  constructor(options: LineSweeperOptions) {
    this.#options = options;
    const { timers } = options.ports;
    const after = (delayMs: number, run: () => void) => timers.after(delayMs, run, { keepAlive: false });
    const ports = { ...options.ports, timers: { ...timers, after } };
    this.#pollerPorts = ports;
    this.#poller = new Poller({ ports, intervalMs: scanIntervalMs, subject: "lines", poll: () => this.#sweep() });
  }

  start(): void {
    if (this.#closed) return;
    this.#lastWorkMs = this.#options.ports.clock.monotonicMs();
    this.#poller.start();
    for (const store of zoneStores(this.#options.saver).filter(mayRollBack)) this.#startRepair(store);
  }

  #startRepair(store: Saver): void {
    const { scope, open, resume } = this.#options;
    const ports = this.#pollerPorts;
    const lastWorkMs = () => Math.max(this.#lastWorkMs, open.lastUsedMs);
    const repair = new LineRepair({ store, clock: ports.clock, scope, lastWorkMs, resume });
    const poll = () => repair.scanPage().then(() => undefined);
    const poller = new Poller({ ports, intervalMs: scanIntervalMs, subject: "runs that a line has lost", poll });
    this.#repairs.push(poller);
    poller.start(scanIntervalMs);
  }

  async close(): Promise<void> {
    this.#closed = true;
    await Promise.all([this.#poller, ...this.#repairs].map((poller) => poller.close()));
  }

  /** Call this when the process begins to work on a line, or has stored a reminder for `dueMs`. */
  expect(dueMs: number = Number.POSITIVE_INFINITY): void {
    if (!this.#hasSeenLines || dueMs < this.#nextSweepMs) this.#poller.pollNow();
    this.#hasSeenLines = true;
  }

  async #sweep(): Promise<number> {
    const { saver, ports, open, declaresLines, mayReadReminders } = this.#options;
    this.#nextSweepMs = Number.POSITIVE_INFINITY;
    await open.renewAll(this.#options.isTracked);
    const stores = mayReadReminders() ? zoneStores(saver) : [];
    const isBusy = () => this.#hasSeenLines || declaresLines();
    const scans = this.#nextScanMs === 0 || (isBusy() && ports.clock.monotonicMs() >= this.#nextScanMs);
    if (scans) this.#nextScanMs = ports.clock.monotonicMs() + scanIntervalMs;
    const sweepStore = async (store: Saver) => {
      if (scans) await this.#scan(store);
      return await this.#fireDue(store);
    };
    const dueMs = Math.min(...(await Promise.all(stores.map(sweepStore))));
    const intervalMs =
      isBusy() && !ports.skipsPeriodicChecks ? standaloneJobIntervalsMs.lines : Number.POSITIVE_INFINITY;
    this.#nextSweepMs = Math.min(dueMs, ports.clock.wallMs() + intervalMs);
    return this.#nextSweepMs - ports.clock.wallMs();
  }

  /** Returns when the store's next reminder is due. */
  async #fireDue(store: DocumentStore): Promise<number> {
    const { clock } = this.#options.ports;
    const list = (after: string, limit: number) =>
      store.listDocuments({ prefix: reminderPrefix, after, limit, strict: false });
    const isDue = ({ key }: StoredDocument) => dueTimeOf(key) <= clock.wallMs();
    const [first] = await list(reminderPrefix, 1);
    this.#hasSeenLines ||= first !== undefined;
    if (!first || !isDue(first)) return first ? dueTimeOf(first.key) : Number.POSITIVE_INFINITY;
    // Paging continues past reminders that this process cannot act on, so that they do not block later ones.
    for (let after = reminderPrefix; ; ) {
      const page = await list(after, remindersPerPage);
      const due = page.filter(isDue);
      // The permits of a throttle expire together, so the reminders of one line share its writes.
      const lines = new Map<string, Line>();
      const fired = await Promise.all(due.map((document) => this.#logFailure(this.#fire(store, document, lines))));
      if (fired.includes(true)) return clock.wallMs();
      const retryMs = clock.wallMs() + standaloneJobIntervalsMs.lines;
      if (due.length < remindersPerPage)
        return page[due.length] ? Math.min(retryMs, dueTimeOf(page[due.length]!.key)) : retryMs;
      after = page.at(-1)!.key;
    }
  }

  /** Resolves with whether the reminder is gone. */
  async #fire(store: DocumentStore, document: StoredDocument, lines: Map<string, Line>): Promise<boolean> {
    if (this.#foreign.has(document.key)) return false;
    const reminder = decodeReminder(document);
    if (await this.#isForeign(store, reminder)) {
      if (this.#foreign.size < maxForeignReminders) this.#foreign.add(document.key);
      return false;
    }
    if ("line" in reminder) {
      const line = lines.get(reminder.line) ?? new Line(reminder.line, this.#options);
      lines.set(line.id, line);
      await this.#inspect(store, line, reminder.holders ?? "all");
    } else if (!(await this.#actOnRun(reminder))) return false;
    this.#lastWorkMs = this.#options.ports.clock.monotonicMs();
    await deleteLineDocument(store, document.key);
    return true;
  }

  /** Whether a preview must skip a reminder. It handles only its own runs, and lines where one is a holder or near the front. */
  async #isForeign(store: DocumentStore, subject: Reminder): Promise<boolean> {
    const { scope } = this.#options;
    if (!scope.preview) return false;
    if ("runId" in subject) return !(await scope.includesRun(subject.runId));
    const within = entriesOf(subject.line);
    const first = await store.listDocuments({ prefix: entryPrefix, within, after: within, limit: holdersPerScan });
    const waiting = first.filter(({ key }) => key.startsWith(within)).map((entry) => decodeEntry(entry).id);
    const runIds = [...(subject.holders ?? (await readHolders(store, subject.line))), ...waiting];
    return !(await Promise.all(runIds.map((runId) => scope.includesRun(runId)))).includes(true);
  }

  async #actOnRun(reminder: Extract<Reminder, { runId: string }>): Promise<boolean> {
    const { runId, replaces, replacedBy, lender, awaits } = reminder;
    if (awaits !== undefined) return true;
    if (lender !== undefined) return await this.#options.lend(runId, lender);
    return replaces
      ? await this.#options.replace(runId, replaces, replacedBy)
      : (await this.#options.resume(runId)) !== "excluded";
  }

  /** Inspects a line's holders. Active ones get a new reminder, because the process that executes them may no longer renew one. */
  async #inspect(store: DocumentStore, line: Line, suspects: readonly string[] | "all"): Promise<void> {
    const { clock, ids } = this.#options.ports;
    const outcome = await line.advance({ suspects, looksAtEntries: true, deletesUnusedPages: true });
    const active = [...new Set(outcome.active)];
    if (active.length === 0) return;
    const holders = active.length <= maxNamedHolders ? active : undefined;
    await writeDocument(store, encodeReminder({ line: line.id, holders }, clock.wallMs() + reminderDelayMs, ids));
  }

  async #scan(store: Saver): Promise<void> {
    // S3 keeps a tombstone for each deleted head, and a listing would read them all. Entries have none, so there the scan covers only
    // the lines in which a run waits.
    const prefix = store.kind === "s3" ? entryPrefix : headPrefix;
    const after = this.#scanAfter.get(store);
    const page = await store.listDocuments({ prefix, limit: headsPerScan + 1, strict: false, ...(after && { after }) });
    const found = new Map(page.slice(0, headsPerScan).map((document) => [document.key.split("/")[1]!, document]));
    const lastLine = [...found.keys()].at(-1);
    this.#scanAfter.set(store, page.length > headsPerScan ? `${prefix}${lastLine}/~` : undefined);
    this.#hasSeenLines ||= found.size > 0;
    const inspect = async (line: string, listed: StoredDocument) => {
      const stored = await (prefix === headPrefix ? loadHead(store, line, listed) : readHead(store, line));
      const { holders, isKey } = stored.head;
      const pages = Math.ceil(holders.length / holdersPerScan);
      const from = (Math.floor(this.#nextScanMs / scanIntervalMs) % pages) * holdersPerScan;
      const suspects = holders.slice(from, from + holdersPerScan);
      if (await this.#isForeign(store, { line, holders: suspects })) return;
      // The scan skips a key's entries, because each listing is a separate query, whereas stores batch its other reads.
      await new Line(line, this.#options).advance({ suspects, looksAtEntries: !isKey });
    };
    await Promise.all([...found].map(([line, listed]) => this.#logFailure(inspect(line, listed))));
  }

  /** Logs an error instead of throwing it, so that one line's failure does not block the others. */
  async #logFailure<T>(work: Promise<T>): Promise<T | undefined> {
    try {
      return await work;
    } catch (thrown) {
      const { code } = AgentmaticError.from(thrown);
      this.#options.ports.logger.log("warn", "Failed to check a line of waiting runs; will retry", { code });
      return undefined;
    }
  }
}
