/**
 * Batches commands and proposes them to Raft, one batch at a time. A batch is resent until it is applied, and the state
 * machine ignores duplicates, so commands apply once and in order.
 */
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { MemberId, Refusal } from "../raft/types.ts";
import { type Batch, encodeBatch, type OwnershipCommand } from "./state/ownership-commands.ts";
import type { BatchOutcome, CommandResult } from "./state/ownership-state.ts";

export interface ProposerOptions {
  readonly ports: Ports;
  /** Returns the identity that this member's batches carry. */
  source(): { readonly id: MemberId; readonly boot: number };
  /** Returns undefined if Raft accepted the proposal, which may still be lost. */
  propose(data: Uint8Array): Refusal | undefined;
}

interface PendingCommand {
  readonly command: OwnershipCommand;
  readonly deadlineMs: number;
  readonly settle: ((answer: CommandResult | AgentmaticError) => void) | undefined;
}

/** A full batch makes a log entry of about 100 KiB. */
export const maxBatchSize = 1000;
export const maxQueuedCommands = 100_000;
/** How long a caller waits for a commit. This covers an election and one round of replication. */
const commitTimeoutMs = 5000;
/** An accepted batch that is not applied within this time is assumed lost and is proposed again. */
const reproposeMs = 1000;
/** The retry delay after Raft rejects a proposal. A leader change triggers the retry earlier. */
const retryDelayMs = 100;
/** How long a background command waits to share a batch before it is proposed alone. */
const lingerMs = 200;
const expiryCheckMs = 250;

export class Proposer {
  readonly #options: ProposerOptions;
  #queue: PendingCommand[] = [];
  /** True if a caller awaits a queued command, or a background command has waited for `lingerMs`. */
  #shouldFlush = false;
  #isFlushScheduled = false;
  #batch: { readonly seq: number; readonly waiting: readonly PendingCommand[] } | undefined;
  #seq = 0;
  #cancelRepeat: () => void = () => {};
  #cancelLinger: (() => void) | undefined;
  #cancelExpiryCheck: (() => void) | undefined;
  #closed: AgentmaticError | undefined;

  constructor(options: ProposerOptions) {
    this.#options = options;
  }

  /**
   * Proposes a command and returns its result. Throws `Unavailable` on timeout, in which case it may still be applied
   * later.
   */
  submit(command: OwnershipCommand, timeoutMs: number = commitTimeoutMs): Promise<CommandResult> {
    return new Promise((resolve, reject) => {
      const settle = (result: CommandResult | AgentmaticError) =>
        result instanceof AgentmaticError ? reject(result) : resolve(result);
      if (this.#closed) return settle(this.#closed);
      if (this.#queue.length >= maxQueuedCommands)
        return settle(unavailable(`the queue is full (${maxQueuedCommands} commands)`));
      this.#queue.push({ command, deadlineMs: this.#options.ports.clock.monotonicMs() + timeoutMs, settle });
      this.#cancelExpiryCheck ??= this.#options.ports.timers.after(expiryCheckMs, () => this.#expireCommands());
      this.#scheduleFlush();
    });
  }

  /** Queues a command without waiting for it. It is lost if the queue is full or the process exits first. */
  submitInBackground(command: OwnershipCommand): void {
    if (this.#closed || this.#queue.length >= maxQueuedCommands) return;
    this.#queue.push({ command, deadlineMs: Number.POSITIVE_INFINITY, settle: undefined });
    this.#cancelLinger ??= this.#options.ports.timers.after(lingerMs, () => {
      this.#cancelLinger = undefined;
      this.#scheduleFlush();
    });
  }

  /** Resolves the in-flight batch if it is the one that was applied. */
  onApplied({ member, boot, seq }: Batch, { answers }: BatchOutcome): void {
    const local = this.#options.source();
    if (member !== local.id || boot !== local.boot || seq !== this.#batch?.seq) return;
    this.#settle((_command, index) => answers[index]!);
  }

  /**
   * Resolves the in-flight batch if an installed snapshot already includes it. `getResult` reconstructs each result.
   */
  onSnapshotInstalled(
    { boot, seq }: Pick<Batch, "boot" | "seq">,
    getResult: (command: OwnershipCommand) => CommandResult,
  ): void {
    if (this.#batch && boot === this.#options.source().boot && seq >= this.#batch.seq) this.#settle(getResult);
  }

  /** Resends the in-flight batch, which the previous leader may have lost. */
  leaderChanged(): void {
    if (this.#batch) this.#propose();
  }

  close(error: AgentmaticError): void {
    this.#closed = error;
    this.#cancelRepeat();
    this.#cancelLinger?.();
    this.#cancelExpiryCheck?.();
    for (const { settle } of [...(this.#batch?.waiting ?? []), ...this.#queue]) settle?.(error);
    this.#batch = undefined;
    this.#queue = [];
  }

  /** Flushes in a microtask, so that commands submitted in the same tick share a batch. */
  #scheduleFlush(): void {
    this.#shouldFlush = true;
    if (this.#isFlushScheduled || this.#batch) return;
    this.#isFlushScheduled = true;
    queueMicrotask(() => {
      this.#isFlushScheduled = false;
      if (!this.#batch) this.#flush();
    });
  }

  #settle(getResult: (command: OwnershipCommand, index: number) => CommandResult): void {
    const { waiting } = this.#batch!;
    this.#batch = undefined;
    this.#cancelRepeat();
    for (const [index, { command, settle }] of waiting.entries()) settle?.(getResult(command, index));
    this.#flush();
  }

  #flush(): void {
    if (!this.#shouldFlush || this.#queue.length === 0 || this.#closed) return;
    const waiting = this.#queue.splice(0, maxBatchSize);
    this.#shouldFlush = this.#queue.length > 0;
    this.#batch = { seq: ++this.#seq, waiting };
    this.#propose();
  }

  #propose(): void {
    this.#cancelRepeat();
    const { seq, waiting } = this.#batch!;
    const { id: member, boot } = this.#options.source();
    const data = encodeBatch({ member, boot, seq, commands: waiting.map(({ command }) => command) });
    const rejection = this.#options.propose(data);
    const delayMs = rejection === undefined ? reproposeMs : retryDelayMs;
    this.#cancelRepeat = this.#options.ports.timers.after(delayMs, () => this.#propose());
  }

  /** Rejects commands that have timed out, and drops those that were not proposed yet. */
  #expireCommands(): void {
    const nowMs = this.#options.ports.clock.monotonicMs();
    const isExpired = ({ deadlineMs }: PendingCommand) => deadlineMs <= nowMs;
    const expired = [...this.#queue, ...(this.#batch?.waiting ?? [])].filter(isExpired);
    if (expired.length > 0) this.#queue = this.#queue.filter((waiting) => !isExpired(waiting));
    for (const { settle } of expired) settle?.(unavailable("no majority of the peers responded in time"));
    const isIdle = this.#queue.length === 0 && !this.#batch;
    this.#cancelExpiryCheck = isIdle
      ? undefined
      : this.#options.ports.timers.after(expiryCheckMs, () => this.#expireCommands());
  }
}

function unavailable(problem: string): AgentmaticError {
  return new AgentmaticError(
    "Unavailable",
    `Could not commit to the Raft log: ${problem}. Check that most peers are running, then retry.`,
    { retryAfterMs: retryDelayMs },
  );
}
