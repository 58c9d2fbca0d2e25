/** Keeps the lines of `ctx.log` until a write of the run takes them along, or for two seconds. */

import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { maxLogLines } from "../../run/api/run-log-api.ts";
import { decodeBody } from "../../storage/checkpoint/format/checkpoint-body.ts";
import { buildLogWrite, readLogLines, type StoredLogLine } from "../../storage/checkpoint/format/stored-log-lines.ts";
import { findLogCheckpoint, type LogCheckpoint } from "../../storage/checkpoint/read/find-log-checkpoint.ts";
import type { Claim, Commit, Saver, TaskWrites } from "../../storage/checkpoint/saver.ts";
import { splitIntoBatches } from "./saved-writes.ts";

export type NewLogLine = Omit<StoredLogLine, "number">;

type Request = Pick<Commit, "checkpoint" | "writes">;

export interface RunLogRecorderOptions {
  readonly saver: Saver;
  readonly claim: Claim;
  readonly ports: Ports;
  /** Stores pending writes in a request of their own. */
  readonly putWrites: (writes: readonly TaskWrites[]) => Promise<void>;
  /** Whether lines must wait for a write of the run, however long that takes. */
  readonly neverWritesAlone: () => boolean;
}

const maxDelayMs = 2_000;

export class RunLogRecorder {
  readonly #options: RunLogRecorderOptions;
  /** Lines get their numbers only when they are sent, because the stored lines may have to be read first. */
  #pending: NewLogLine[] = [];
  #unacknowledged: readonly TaskWrites[] = [];
  /** The run's lines so far, including the dropped ones and excluding `#pending`. */
  #count = 0;
  /** The keys of the stored lines that this attempt has yet to repeat. */
  #replayKeys: (string | undefined)[] = [];
  #hasReadStoredLines: boolean;
  #checkpointId: string | undefined;
  #loaded: LogCheckpoint | undefined;
  #firstCommittedId: string | undefined;
  /** Only one request carries lines at a time. Otherwise a follower's cursor could pass lines that are still in flight. */
  #sending: Promise<unknown> | undefined;
  #cancelTimer: (() => void) | undefined;
  #isClosed = false;

  constructor(options: RunLogRecorderOptions) {
    const { record, head } = options.claim;
    const { spec, state } = record;
    this.#options = options;
    this.#hasReadStoredLines = spec.kind === "input" && !state.woken && head.runId !== spec.runId;
  }

  /** Whether `attachTo` has anything to add or to wait for. */
  get hasLines(): boolean {
    return this.#pending.length > 0 || this.#unacknowledged.length > 0;
  }

  record(line: NewLogLine): void {
    if (this.#isClosed) return;
    if (this.#pending.push(line) > maxLogLines) {
      this.#pending.shift();
      this.#count++;
    }
    this.#schedule();
  }

  /** Call this with the root checkpoint that the attempt starts from. For a workflow it holds the log, which saves the search. */
  onLoaded(stored: LogCheckpoint): void {
    const { runId, parentId } = stored.checkpoint;
    if (runId === this.#runId && parentId === this.#options.claim.record.state.base) this.#loaded ??= stored;
  }

  onCommitted(rootCheckpointId: string): void {
    this.#firstCommittedId ??= rootCheckpointId;
  }

  /** Sends a request with the unstored lines. Only a commit waits for another request that carries lines. */
  async attachTo<R extends Request>(request: R, send: (request: R) => Promise<void>): Promise<void> {
    if (this.#sending && !("commitId" in request)) return await send(request);
    while (this.#sending) await this.#sending;
    const sending = this.#sendWithLines(request, send).finally(() => {
      this.#sending = undefined;
    });
    this.#sending = sending.catch(() => {});
    await sending;
  }

  /** Ignores the lines of code that outlives the attempt. */
  close(): void {
    this.#isClosed = true;
    this.#cancelTimer?.();
  }

  get #runId(): string {
    return this.#options.claim.record.spec.runId;
  }

  #schedule(): void {
    if (this.#cancelTimer || this.#options.neverWritesAlone()) return;
    const onDue = () => {
      this.#cancelTimer = undefined;
      void this.#sendAlone();
    };
    this.#cancelTimer = this.#options.ports.timers.after(maxDelayMs, onDue, { keepAlive: false });
  }

  /** Never rejects. If the store is failing, the run's next own write finds that out. */
  async #sendAlone(): Promise<void> {
    while (this.#sending) await this.#sending;
    if (!this.hasLines || this.#isClosed) return;
    const send = async ({ writes }: Request) => writes && (await this.#options.putWrites(writes));
    await this.attachTo<Request>({}, send).catch(() => {});
  }

  async #sendWithLines<R extends Request>(request: R, send: (request: R) => Promise<void>): Promise<void> {
    // The log must not fail the run. After an error, the next request reads again.
    if (!this.#hasReadStoredLines) await this.#readStoredLines().catch(() => {});
    this.#numberLines(request.checkpoint?.ns === "" ? request.checkpoint.checkpointId : undefined);
    if (this.#unacknowledged.length === 0) return await send(request);
    const batches = splitIntoBatches(this.#unacknowledged);
    const last = batches.pop()!;
    for (const batch of batches) await this.#options.putWrites(batch).catch(throwUnlessTooLarge);
    await send({ ...request, writes: [...(request.writes ?? []), ...last] }).catch((thrown: unknown) => {
      throwUnlessTooLarge(thrown);
      return send(request);
    });
    this.#unacknowledged = [];
  }

  /** Turns the pending lines into writes, unless the run has no checkpoint yet. */
  #numberLines(newRootId: string | undefined): void {
    const checkpointId = this.#checkpointId ?? this.#firstCommittedId ?? newRootId;
    if (!this.#hasReadStoredLines || checkpointId === undefined) return;
    const lines = this.#pending.splice(0).filter((line) => !this.#takeReplayKey(line));
    const writes = lines.map((line) => buildLogWrite(this.#runId, checkpointId, { number: ++this.#count, ...line }));
    this.#unacknowledged = [...this.#unacknowledged, ...writes].slice(-maxLogLines);
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }

  #takeReplayKey({ replayKey }: NewLogLine): boolean {
    const index = replayKey === undefined ? -1 : this.#replayKeys.indexOf(replayKey);
    if (index >= 0) this.#replayKeys.splice(index, 1);
    return index >= 0;
  }

  async #readStoredLines(): Promise<void> {
    const { saver, claim } = this.#options;
    const stored =
      this.#loaded && decodeBody(this.#loaded.checkpoint).source === "input"
        ? this.#loaded
        : await findLogCheckpoint(saver, claim.record);
    const lines = readLogLines(this.#runId, stored?.writes ?? []);
    this.#checkpointId = stored?.checkpoint.checkpointId;
    this.#count += lines.at(-1)?.number ?? 0;
    this.#replayKeys = lines.map(({ replayKey }) => replayKey);
    this.#hasReadStoredLines = true;
  }
}

/** Lines that exceed the store's size limits are dropped. */
function throwUnlessTooLarge(thrown: unknown): void {
  if (!AgentmaticError.is(thrown, "StateNotSerializable")) throw thrown;
}
