/** Threads that nobody uses any more: a sweep that deletes them, and reads that count as use. */
import { letGoIdle, releaseAfterMsDefault } from "../checkpoint/left-claims.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError, invalid } from "../errors.ts";
import { type Ports, systemPorts } from "../ports.ts";
import { langgraphFeed, stateThreadOf } from "../run/langgraph.ts";
import { eachRun, runQueryMax } from "../run/store.ts";

export interface ThreadExpiryOptions {
  /** Milliseconds after a thread's last use; see `Saver.touch` for what counts as that. */
  readonly ttlMs: number;
  /** Milliseconds from one sweep to the next. Default: a tenth of `ttlMs`, between a second and an hour. */
  readonly everyMs?: number;
  readonly ports?: Ports;
}

/** Threads that one statement deletes, and statements of one sweep: the next one goes on. */
const batchThreads = 100;
const batchesMax = 100;
const secondMs = 1_000;
const hourMs = 3_600_000;

/**
 * Deletes expired threads from time to time, in as many processes as there are: they do not disturb each other. A thread
 * with a run that is not over never expires, but for what an invoke of LangGraph.js has left behind, and a deleted one
 * leaves its epoch behind.
 */
export class ThreadExpiry {
  readonly #saver: Saver;
  readonly #ports: Ports;
  readonly #ttlMs: number;
  readonly #everyMs: number;
  #cancel: (() => void) | undefined;
  /** Of the last start; undefined while it is stopped. A sweep that was under way before goes on with no other. */
  #turn: symbol | undefined;

  /** Throws `InvalidArgument`, naming the option. */
  constructor(saver: Saver, { ttlMs, everyMs, ports = systemPorts }: ThreadExpiryOptions) {
    this.#saver = saver;
    this.#ports = ports;
    this.#ttlMs = milliseconds("ttlMs", ttlMs);
    this.#everyMs = milliseconds("everyMs", everyMs ?? Math.min(hourMs, Math.max(secondMs, ttlMs / 10)));
    const pause = pauses.get(saver);
    if (pause) pause.ms = Math.min(pause.ms, ttlMs / 10);
  }

  /** The first sweep comes after `everyMs`. Does not keep the process up by itself where timers can be let go. */
  start(): void {
    if (this.#turn) return;
    this.#turn = Symbol("turn");
    this.#next(this.#turn);
  }

  stop(): void {
    this.#turn = undefined;
    this.#cancel?.();
    this.#cancel = undefined;
  }

  /** Resolves with how many threads are gone. Rejects with the store's error. */
  async sweep(): Promise<number> {
    const nowMs = this.#ports.clock.wallMs();
    const beforeMs = nowMs - this.#ttlMs;
    await letGoIdle(this.#saver, Math.min(beforeMs, nowMs - releaseAfterMsDefault));
    await this.#keepStates(nowMs);
    let gone = 0;
    for (let batch = 0; batch < batchesMax; batch++) {
      const ids = await this.#saver.expire({ beforeMs, limit: batchThreads });
      gone += ids.length;
      if (ids.length < batchThreads) break;
    }
    return gone;
  }

  /** A run keeps its own thread. The state of a LangGraph.js graph lies on another, which is free while the run waits. */
  async #keepStates(nowMs: number): Promise<void> {
    for await (const run of eachRun(this.#saver, { statuses: ["queued", "running"], limit: runQueryMax })) {
      const beside = run.active ? stateThreadOf(run.spec.threadId) : undefined;
      if (beside !== undefined) await this.#saver.touch(beside, nowMs);
    }
  }

  #next(turn: symbol): void {
    this.#cancel = this.#ports.timers.after(this.#everyMs, () => void this.#round(turn));
  }

  async #round(turn: symbol): Promise<void> {
    const { logger } = this.#ports;
    try {
      const gone = await this.sweep();
      if (gone > 0) logger.log("info", "threads have expired", { threads: gone });
    } catch (thrown) {
      logger.log("warn", "threads were not looked through for expired ones", {
        error: AgentmaticError.from(thrown).message,
      });
    }
    if (this.#turn === turn) this.#next(turn);
  }
}

export interface RefreshedOptions {
  /**
   * A thread is touched once in this many milliseconds, however often it is read: fewer than threads live. Default 60,000,
   * and a tenth of the `ttlMs` of a `ThreadExpiry` over this saver at most.
   */
  readonly everyMs?: number;
  readonly ports?: Ports;
}

/** Threads whose last touch is remembered; others may be touched more often than need be. */
const rememberedMax = 10_000;
const refreshMs = 60_000;

/** Of savers that were given none: what sweeps them says how long threads live. */
const pauses = new WeakMap<Saver, { ms: number }>();

/** The saver, with `get` as a use of the thread. That a touch fails is logged, and fails no read. */
export function refreshed<S extends Saver>(saver: S, { everyMs, ports = systemPorts }: RefreshedOptions = {}): S {
  const pause = { ms: milliseconds("everyMs", everyMs ?? refreshMs) };
  const touched = new Map<string, number>();
  const touch = (threadId: string) => {
    const nowMs = ports.clock.monotonicMs();
    if (nowMs - (touched.get(threadId) ?? Number.NEGATIVE_INFINITY) < pause.ms) return;
    touched.delete(threadId);
    touched.set(threadId, nowMs);
    for (const oldest of touched.keys()) {
      if (touched.size <= rememberedMax) break;
      touched.delete(oldest);
    }
    saver.touch(threadId, ports.clock.wallMs()).catch((thrown: unknown) => {
      ports.logger.log("warn", "a thread's use was not noted", { error: AgentmaticError.from(thrown).message });
    });
  };
  const get: Saver["get"] = async (threadId, ns, checkpointId) => {
    const found = await saver.get(threadId, ns, checkpointId);
    if (!found) return found;
    touch(threadId);
    const beside = Object.hasOwn(found.checkpoint.versions, langgraphFeed) ? stateThreadOf(threadId) : undefined;
    if (beside !== undefined) touch(beside);
    return found;
  };
  const refreshing = new Proxy(saver, {
    get: (target, name) => {
      if (name === "get") return get;
      const value: unknown = Reflect.get(target, name, target);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
  if (everyMs === undefined) pauses.set(refreshing, pause);
  return refreshing;
}

function milliseconds(field: string, value: number): number {
  if (Number.isFinite(value) && value > 0) return value;
  throw invalid(field, "must be milliseconds above 0");
}
