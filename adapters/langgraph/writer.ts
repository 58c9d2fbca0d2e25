/** The writing side of one invoke on one thread: one claim, held from its first write until it has been idle. */
import type { Claim, Commit, NewCheckpoint, Saver, TaskWrites } from "../../src/checkpoint/saver.ts";
import { commitDurably, putWritesDurably } from "../../src/engine/durable.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { Ports, Timers } from "../../src/ports.ts";
import { type ClaimOptions, claimThread, isCommit, movedOn, quietId, regain, type Seen } from "./claim.ts";
import type { Known } from "./entry.ts";

export interface WriterOptions extends ClaimOptions {
  /** Milliseconds after the last write at which the claim is given back. */
  readonly releaseAfterMs: number;
  /** For that: they need not keep a process alive. */
  readonly timers: Timers;
  /** What was seen of the thread when the invoke began. */
  readonly seen: Seen;
  /** Has this writer in it while it `holds`. */
  readonly held: Set<Writer>;
}

interface Held {
  readonly claim: Claim;
  commitId: string | null;
  seq: number;
  rootId: string | null;
  /** The namespace of the last commit, where that was of a checkpoint, and made under this claim. */
  steps?: string | undefined;
}

/** What a checkpoint is made from once it is known where it goes. */
export type Make = (place: { readonly seq: number; readonly runId: string }) => Promise<NewCheckpoint>;

/** Claims that one write takes anew before it fails. */
const regainsMax = 3;
/** Namespaces of which a writer keeps the newest checkpoint at hand. */
const knownMax = 64;

export class Writer {
  readonly #options: WriterOptions;
  readonly #saver: Saver;
  readonly #ports: Ports;
  #seen: Seen;
  #held: Held | undefined;
  #lost: AgentmaticError | undefined;
  #queue: Promise<unknown> = Promise.resolve();
  /**
   * Since a task's error the outermost graph has neither gone on nor asked. The invoke may have thrown long ago, while graphs
   * inside still write: that must not refuse the caller's next try.
   */
  #hasFailed = false;
  #writing = 0;
  #cancelRelease: (() => void) | undefined;
  readonly #known: Map<string, Known> = new Map();
  readonly #kept: Set<string> = new Set();

  constructor(options: WriterOptions) {
    this.#options = options;
    this.#saver = options.saver;
    this.#ports = options.ports;
    this.#seen = options.seen;
  }

  /** As stored. */
  get threadId(): string {
    return this.#options.threadId;
  }

  /** It began at a checkpoint that the thread had left. */
  get isFork(): boolean {
    return this.#options.seen.at === "any";
  }

  /** True from when a claim is on its way until it was given back. */
  get holds(): boolean {
    return this.#held !== undefined || this.#writing > 0;
  }

  /** The newest checkpoint of a namespace that this writer has read or written. */
  known(ns: string, checkpointId: string): Known | undefined {
    const known = this.#known.get(ns);
    return known?.checkpointId === checkpointId ? known : undefined;
  }

  learn(ns: string, known: Known): void {
    this.#known.delete(ns);
    this.#known.set(ns, known);
    for (const oldest of this.#known.keys()) {
      if (this.#known.size <= knownMax) break;
      this.#known.delete(oldest);
    }
  }

  /** `seen`: where the caller saw the thread, for writes that are of no invoke. */
  async put(make: Make, seen?: Seen): Promise<void> {
    const commitId = this.#ports.ids.next();
    await this.#write(
      seen,
      async (held) => {
        // The answer to an earlier try was lost, and the commit was there.
        if (isCommit(held.commitId, commitId)) return;
        const checkpoint = await make({ seq: held.seq + 1, runId: held.claim.record.spec.runId });
        if (checkpoint.ns === "") this.#hasFailed = false;
        await this.#commit(held, { ...this.#next(held, commitId), checkpoint });
        if (checkpoint.ns === "") held.rootId = checkpoint.checkpointId;
      },
      commitId,
    );
  }

  /**
   * Whoever has read the thread before must find its head changed, also where this invoke ends without a checkpoint: so
   * writes are a commit. Only results that a checkpoint is about to follow are not: a growing list is stored in less room
   * where its commits follow each other.
   */
  async putWrites(given: readonly TaskWrites[], seen?: Seen): Promise<void> {
    const writes = given.filter((write) => write.kind !== "done" || !this.#kept.has(keyOf(write)));
    if (writes.length === 0) return;
    const commitId = this.#ports.ids.next();
    await this.#write(
      seen,
      async (held) => {
        if (isCommit(held.commitId, commitId)) return;
        if (writes.some(({ kind }) => kind === "error")) this.#hasFailed = true;
        if (writes.some(({ ns, kind }) => ns === "" && kind === "interrupt")) this.#hasFailed = false;
        if (writes.every(({ ns, kind }) => ns === held.steps && kind === "done")) {
          await putWritesDurably(this.#saver, { fence: held.claim.fence, writes }, this.#ports);
        } else await this.#commit(held, { ...this.#next(held, commitId), writes });
      },
      commitId,
    );
  }

  /** Results beside a fork's base stay as they are: the line that it leaves rebuilds its `DeltaChannel`s from them. */
  keep(writes: readonly TaskWrites[]): void {
    for (const write of writes) if (write.kind === "done") this.#kept.add(keyOf(write));
  }

  /** Resolves when the writes that are under way have ended, well or not; with false where there were none. */
  async settled(): Promise<boolean> {
    const isWriting = this.#writing > 0;
    if (isWriting) await this.#queue;
    return isWriting;
  }

  /** Gives the claim back: the thread is free for whoever prunes, copies or deletes. */
  async release(): Promise<void> {
    await this.#enqueue(() => this.#release());
  }

  #next({ claim, commitId: expectedHead, seq }: Held, id: string, isQuiet: boolean = this.#hasFailed): Commit {
    return { fence: claim.fence, expectedHead, commitId: isQuiet ? quietId(expectedHead, id) : id, seq: seq + 1 };
  }

  async #commit(held: Held, commit: Commit): Promise<void> {
    await commitDurably(this.#saver, commit, this.#ports);
    held.commitId = commit.commitId;
    held.seq = commit.seq;
    held.steps = commit.checkpoint?.ns;
    this.#seen = { at: "commit", commitId: commit.commitId };
  }

  /** One after the other: a commit's number must be known before the next is made. */
  async #write(seen: Seen | undefined, body: (held: Held) => Promise<void>, commitId?: string): Promise<void> {
    this.#writing += 1;
    this.#note();
    try {
      await this.#enqueue(async () => {
        this.#cancelRelease?.();
        try {
          await this.#attempts(seen, body, commitId);
        } finally {
          if (this.#held) this.#releaseLater();
        }
      });
    } finally {
      this.#writing -= 1;
      this.#note();
    }
  }

  async #attempts(seen: Seen | undefined, body: (held: Held) => Promise<void>, commitId?: string): Promise<void> {
    for (let regains = 0; ; regains++) {
      if (this.#lost) throw this.#lost;
      const held = await this.#holding(seen, commitId).catch((thrown) => {
        // An invoke that has been told is over: what it still had to write need not ask again.
        if (!seen && AgentmaticError.is(thrown, "FencedOut")) this.#lost = thrown;
        throw thrown;
      });
      try {
        return await body(held);
      } catch (thrown) {
        if (!AgentmaticError.is(thrown, "FencedOut", "Conflict")) throw thrown;
        this.#hold(undefined);
        // What is of no invoke says itself what it has seen.
        if (seen) {
          if (regains >= regainsMax) throw thrown;
        } else await this.#regain(held, thrown, regains);
      }
    }
  }

  async #regain(held: Held, thrown: AgentmaticError, regains: number): Promise<void> {
    try {
      if (regains >= regainsMax) throw movedOn(this.#options.threadId, thrown);
      await regain(this.#options, held.claim.record.spec.runId, thrown);
    } catch (failure) {
      if (AgentmaticError.is(failure, "FencedOut")) this.#lost = failure;
      throw failure;
    }
  }

  async #holding(seen: Seen | undefined, commitId: string | undefined): Promise<Held> {
    if (this.#held) {
      if (seen?.at !== "checkpoint" || (seen.ns === "" && seen.checkpointId === this.#held.rootId)) return this.#held;
      // An edit of what another has written since this claim was used: whether the thread stands there, the store knows.
      await this.#release();
      this.#hold(undefined);
    }
    const wanted = seen ?? this.#seen;
    const claim = await this.#claim(wanted, commitId);
    // A fork's base may have been pruned while nobody held the thread: it is read again.
    if (wanted.at === "any") this.#known.clear();
    const { commitId: last, seq, checkpointId } = claim.head;
    const held: Held = { claim, commitId: last, seq, rootId: checkpointId };
    this.#hold(held);
    this.#seen = { at: "commit", commitId: last };
    return held;
  }

  async #claim(wanted: Seen, commitId: string | undefined): Promise<Claim> {
    try {
      return await claimThread(this.#options, wanted);
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "FencedOut") || wanted.at !== "commit" || commitId === undefined) throw thrown;
      // The commit that was under way may have been the last that was taken.
      const head = await this.#saver.head(this.#options.threadId);
      if (!head || !isCommit(head.commitId, commitId)) throw thrown;
      return await claimThread(this.#options, { at: "commit", commitId: head.commitId });
    }
  }

  #hold(held: Held | undefined): void {
    this.#held = held;
    this.#note();
  }

  #note(): void {
    if (this.holds) this.#options.held.add(this);
    else this.#options.held.delete(this);
  }

  #releaseLater(): void {
    this.#cancelRelease?.();
    this.#cancelRelease = this.#options.timers.after(this.#options.releaseAfterMs, () => {
      this.release().catch(() => undefined);
    });
  }

  async #release(): Promise<void> {
    this.#cancelRelease?.();
    const held = this.#held;
    if (!held) return;
    this.#hold(undefined);
    const { record } = held.claim;
    const finish = {
      runId: record.spec.runId,
      status: "succeeded",
      outcome: { checkpointId: held.rootId },
    } as const;
    try {
      // It changes nothing that anybody has read.
      await this.#commit(held, { ...this.#next(held, this.#ports.ids.next(), true), finish });
    } catch (thrown) {
      // A newer invoke has the thread: the next write, if there is one, is told.
      this.#held = held;
      if (!AgentmaticError.is(thrown, "FencedOut", "Conflict")) throw thrown;
    }
  }

  async #enqueue<T>(body: () => Promise<T>): Promise<T> {
    const done = this.#queue.then(body);
    this.#queue = done.catch(() => undefined);
    return await done;
  }
}

function keyOf({ ns, checkpointId, taskId }: TaskWrites): string {
  return JSON.stringify([ns, checkpointId, taskId]);
}
