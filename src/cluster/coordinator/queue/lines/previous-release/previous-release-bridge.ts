/**
 * Makes a line's holder respect what release 0.7 used for that key or limit, which is `place.formerId`. It does nothing for a workflow
 * that no release before 0.8 has served in this store. See docs/internals/release-overlap.md.
 */

import { type Ports, sleep } from "../../../../../ports.ts";
import { linkKindOf, submittedRunId } from "../../../../../run/chain-links.ts";
import { addNote } from "../../../../../run/lifecycle/state-transitions.ts";
import { placesOf } from "../../../../../run/run-places.ts";
import type { Place, RunRecord } from "../../../../../run/run-record.ts";
import type { SpecSummary } from "../../../../../run/run-summary.ts";
import { writeDocument } from "../../../../../run/store/collections.ts";
import { inLine } from "../../../../../run/store/in-line.ts";
import { type EarlierReleases, readEarlierReleases } from "../../../../../run/versions/earlier-releases.ts";
import type { GraphCatalog } from "../../../../../run/versions/graph-version-catalog.ts";
import { waitsForCode } from "../../../../../run/versions/patch-needs.ts";
import type { Saver } from "../../../../../storage/checkpoint/saver.ts";
import { encodeReminder, reminderDelayMs } from "../../../../../storage/waits/lines/line-documents.ts";
import { OldKeyThreads } from "./old-key-threads.ts";
import { OldQuotas } from "./old-quotas.ts";

export interface BridgeOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly takeoverMs: number;
  /** Returns the cached copy that admissions use too. */
  readonly readCatalog: (graph: string, threadId: string) => Promise<GraphCatalog>;
  readonly resume: (runId: string) => Promise<unknown>;
  readonly closing: AbortSignal;
}

/** The most blocked holders to poll. Each is polled with backoff, until the delay reaches that of the line's reminders. */
const maxPolledHolders = 100;
const firstPollMs = 100;
/** How long heartbeats continue after the last request for them. It must exceed the time between two scans of the lines. */
const heartbeatSpanMs = 3 * reminderDelayMs;

export class PreviousReleaseBridge {
  readonly #options: BridgeOptions;
  readonly #threads: OldKeyThreads;
  readonly #quotas: OldQuotas;
  readonly #polled: Set<string> = new Set();
  readonly #unmixedGraphs: Set<string> = new Set();
  /** Set while this process sends the lines' heartbeat. */
  #beatsUntilMs: number | undefined;

  constructor(options: BridgeOptions) {
    this.#options = options;
    this.#threads = new OldKeyThreads(options.saver, options.ports);
    this.#quotas = new OldQuotas(options.saver, options.ports);
  }

  /** Whether the record skips its line, and needs only `take`. */
  async isExempt(record: RunRecord, place: Place): Promise<boolean> {
    const { spec } = record;
    const isNew = spec.places && !linkKindOf(spec) && !spec.parent;
    return (await this.#readMode(spec)) !== "none" && !place.isKey && !isNew && this.#quotas.isExempt(record, place);
  }

  /** Acquires the 0.7 thread or quota for a holder of the line's permit. After false, the holder keeps that permit and must wait. */
  async take(record: RunRecord, place: Place): Promise<boolean> {
    const { saver, ports } = this.#options;
    const { spec } = record;
    const mode = await this.#readMode(spec);
    const link = linkKindOf(spec);
    if (mode === "none" || (place.isKey && (link === "wake" || link === "answer"))) return true;
    const isTaken = place.isKey
      ? await this.#threads.take(place.formerId, submittedRunId(spec), mode === "running")
      : await this.#quotas.take(record, place, mode === "running");
    if (isTaken) return true;
    // An exempt record needs its own reminder, because the line's reminders cover only its holders.
    if (await this.isExempt(record, place))
      await writeDocument(
        saver,
        encodeReminder({ runId: spec.runId }, ports.clock.wallMs() + reminderDelayMs, ports.ids),
      );
    void this.#resumeWhenFree(record, place);
    return false;
  }

  /** Whether `take` would still refuse the record. */
  async isBlocked(record: RunRecord, place: Place): Promise<boolean> {
    const mode = await this.#readMode(record.spec);
    if (mode === "none") return false;
    if (!place.isKey) return await this.#quotas.isFull(record, place, mode === "running");
    return (await this.#threads.readUse(place.formerId, submittedRunId(record.spec))) === "busy";
  }

  /** Call this before a holder loses the line's permit. It may be repeated. */
  async release(spec: SpecSummary, place: Place): Promise<void> {
    if ((await this.#readMode(spec)) === "none") return;
    await (place.isKey
      ? this.#threads.release(place.formerId, submittedRunId(spec))
      : this.#quotas.release(spec, place));
  }

  /** Returns the first records of the unfinished runs that release 0.7 has accepted for a key, oldest first. */
  async listKeyRuns(spec: SpecSummary, { formerId }: Place): Promise<RunRecord[]> {
    return (await this.#readMode(spec)) === "none" ? [] : await this.#threads.listUnfinished(formerId);
  }

  /** Returns the IDs of the runs for which `take` may have refused the line's holder. */
  async listBlockers(spec: SpecSummary, place: Place): Promise<string[]> {
    if (!place.isKey) return await this.#quotas.listHolders(spec, place);
    return (await this.listKeyRuns(spec, place)).slice(0, 1).map((run) => run.spec.runId);
  }

  /** Restores the key's place of a wake-up or answer that release 0.7 admitted without places. The worker supplies the limit's place. */
  async restoreKeyPlace(record: RunRecord): Promise<RunRecord> {
    const { saver, ports } = this.#options;
    const { spec } = record;
    if (!waitsForCode(record) || submittedRunId(spec) === spec.runId || placesOf(record).length > 0) return record;
    const first = await saver.getRun(submittedRunId(spec), { omitInput: true });
    const places = first ? placesOf(first).filter(({ isKey }) => isKey) : [];
    return places.length > 0
      ? await saver.updateRun(spec.runId, addNote(record, { places }, ports.clock.wallMs()))
      : record;
  }

  /** Call this for each inspected holder, so that the heartbeat continues while runs wait in its line. */
  async observe(spec: SpecSummary): Promise<void> {
    if (!this.#unmixedGraphs.has(spec.graph.name)) await this.#readMode(spec);
  }

  async #readMode({ graph, threadId, originPreview }: SpecSummary): Promise<EarlierReleases> {
    if (originPreview) return "none";
    const mode = readEarlierReleases(await this.#options.readCatalog(graph.name, threadId));
    if (mode === "running") {
      this.#unmixedGraphs.delete(graph.name);
      void this.#sendHeartbeats();
    } else this.#unmixedGraphs.add(graph.name);
    return mode;
  }

  /** Sends heartbeats as `inLine`. Release 0.7 would otherwise see a dead coordinator, and load waiting runs that it cannot execute. */
  async #sendHeartbeats(): Promise<void> {
    const { saver, ports, takeoverMs } = this.#options;
    const isSending = this.#beatsUntilMs !== undefined;
    this.#beatsUntilMs = ports.clock.monotonicMs() + heartbeatSpanMs;
    if (isSending || ports.skipsPeriodicChecks) return;
    do await saver.beat(inLine).catch(() => undefined);
    while ((await this.#wait(takeoverMs / 4)) && ports.clock.monotonicMs() < this.#beatsUntilMs);
    this.#beatsUntilMs = undefined;
  }

  /** Polls until the record is unblocked, because a run of release 0.7 does not notify the line when it ends. Never rejects. */
  async #resumeWhenFree(record: RunRecord, place: Place): Promise<void> {
    const { runId } = record.spec;
    if (this.#polled.has(runId) || this.#polled.size >= maxPolledHolders) return;
    this.#polled.add(runId);
    let isBlocked = true;
    for (
      let delayMs = firstPollMs;
      isBlocked && delayMs < reminderDelayMs && (await this.#wait(delayMs));
      delayMs *= 1.1
    )
      isBlocked = await this.isBlocked(record, place).catch(() => true);
    this.#polled.delete(runId);
    if (!isBlocked) await this.#options.resume(runId).catch(() => undefined);
  }

  /** Resolves with false once the coordinator closes. */
  #wait(delayMs: number): Promise<boolean> {
    const { ports, closing } = this.#options;
    const after = (ms: number, run: () => void) => ports.timers.after(ms, run, { keepAlive: false });
    return sleep({ after }, delayMs, closing).then(
      () => true,
      () => false,
    );
  }
}
