/** Total and idle timeouts for one attempt of a node. The option names match LangGraph.js. */
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../errors.ts";
import type { Ports } from "../../ports.ts";

/** Time limits for one attempt of a node or task. */
export interface TimeoutPolicy {
  /** The maximum duration of one attempt, in milliseconds. */
  readonly runTimeout?: number;
  /** The maximum time between heartbeats, in milliseconds. */
  readonly idleTimeout?: number;
  /** With `auto` (the default), stream events and subgraph activity also reset the idle timeout. */
  readonly refreshOn?: "auto" | "heartbeat";
}

export interface TimeoutScope {
  /** Aborts on timeout or when the parent signal aborts. */
  readonly signal: AbortSignal;
  /** The shorter of the run and idle timeouts. */
  readonly limitMs?: number;
  heartbeat(): void;
  /** Reports implicit activity, which resets the idle timeout if `refreshOn` is `auto`. */
  progress(): void;
  /** Pauses the idle timeout until `wait` settles, for delays that are outside the node's control. */
  pauseIdleTimeout(wait: Promise<unknown>): void;
  /** Does not count the time from `sinceMs` on the monotonic clock until now against the run timeout. */
  extendRunTimeout?(sinceMs: number): void;
  /** Stops both timeouts. Returns a function that starts them again from zero. */
  pause?(): () => void;
  /** Makes `signal` follow the parent signal after the attempt too, for the work that it leaves running. */
  followAfterEnd?(): void;
}

export interface TimeoutOptions {
  readonly ports: Pick<Ports, "timers" | "clock">;
  readonly signal: AbortSignal;
  /** The operation's name in the timeout error. */
  readonly name: string;
}

const names: OptionNames<TimeoutPolicy> = { runTimeout: true, idleTimeout: true, refreshOn: true };
const dayMs = 86_400_000;

/** Validates a timeout option, treating a number as `runTimeout`. Throws `InvalidArgument`. */
export function readTimeout(field: string, given: number | TimeoutPolicy): TimeoutPolicy {
  const policy = typeof given === "number" ? { runTimeout: given } : given;
  if (typeof policy !== "object" || policy === null)
    throw invalid(field, "must be a number of milliseconds or a timeout policy, such as { runTimeout: 30_000 }");
  checkNames(`${field}.`, policy, names);
  for (const key of ["runTimeout", "idleTimeout"] as const) {
    const value: unknown = policy[key];
    if (value !== undefined && !(typeof value === "number" && value > 0 && value <= dayMs)) {
      throw invalid(
        typeof given === "number" ? field : `${field}.${key}`,
        `must be a positive number of milliseconds, at most ${dayMs}`,
      );
    }
  }
  if (policy.refreshOn !== undefined && policy.refreshOn !== "auto" && policy.refreshOn !== "heartbeat") {
    throw invalid(`${field}.refreshOn`, "must be auto or heartbeat");
  }
  return policy;
}

/**
 * Runs `run` under a timeout policy. On timeout or abort it rejects without waiting for `run`, whose result is
 * discarded.
 *
 * @throws `Timeout` with the details `kind` (`run` or `idle`), `limitMs` and `elapsedMs`.
 */
export function withTimeout<T>(
  policy: TimeoutPolicy,
  options: TimeoutOptions,
  run: (scope: TimeoutScope) => Promise<T>,
): Promise<T> {
  const { signal } = options;
  if (policy.runTimeout === undefined && policy.idleTimeout === undefined) {
    return runAsync(() => run({ signal, heartbeat: noop, progress: noop, pauseIdleTimeout: noop }));
  }
  if (signal.aborted) return Promise.reject(signal.reason);
  return new Promise<T>((resolve, reject) => {
    const watchdog = new TimeoutWatchdog(policy, options, reject);
    const work = runAsync(() => run(watchdog.scope));
    work.then(
      (value) => watchdog.end(() => resolve(value)),
      (thrown: unknown) => watchdog.end(() => reject(thrown)),
    );
  });
}

async function runAsync<T>(run: () => Promise<T>): Promise<T> {
  return await run();
}

function noop(): void {}

/** Manages the run and idle timers of one attempt. */
class TimeoutWatchdog {
  readonly scope: TimeoutScope;
  readonly #policy: TimeoutPolicy;
  readonly #options: TimeoutOptions;
  readonly #reject: (reason: unknown) => void;
  readonly #controller = new AbortController();
  #startMs = 0;
  /** The time to add when the run timer fires, and the end of the last period that was added. */
  #extensionMs = 0;
  #extendedAtMs = 0;
  #hasEnded = false;
  #followsAfterEnd = false;
  #cancelRun: () => void = noop;
  #cancelIdle: () => void = noop;
  #lastActivityMs = 0;
  #pauses = 0;
  #idlePauses = 0;
  /** The time at which the idle timeout was paused. */
  #pausedAtMs = 0;

  constructor(policy: TimeoutPolicy, options: TimeoutOptions, reject: (reason: unknown) => void) {
    const { signal } = options;
    const { runTimeout, idleTimeout, refreshOn = "auto" } = policy;
    this.#policy = policy;
    this.#options = options;
    this.#reject = reject;
    this.#start();
    signal.addEventListener("abort", this.#aborted);
    const heartbeat = idleTimeout === undefined ? noop : this.#heartbeat;
    const progress = refreshOn === "auto" ? heartbeat : noop;
    const pauseIdleTimeout = idleTimeout === undefined ? noop : this.#pauseIdle;
    const limitMs = Math.min(runTimeout ?? dayMs, idleTimeout ?? dayMs);
    this.scope = {
      signal: this.#controller.signal,
      limitMs,
      heartbeat,
      progress,
      pauseIdleTimeout,
      extendRunTimeout: this.#extend,
      pause: this.#pause,
      followAfterEnd: () => {
        this.#followsAfterEnd = true;
      },
    };
  }

  readonly #start = (): void => {
    if (this.#hasEnded) return;
    const { clock, timers } = this.#options.ports;
    const { runTimeout, idleTimeout } = this.#policy;
    this.#startMs = this.#lastActivityMs = this.#extendedAtMs = clock.monotonicMs();
    this.#extensionMs = 0;
    if (runTimeout !== undefined) this.#cancelRun = timers.after(runTimeout, this.#runTimerFired);
    if (idleTimeout !== undefined) this.#cancelIdle = timers.after(idleTimeout, this.#idle);
  };

  readonly #extend = (sinceMs: number): void => {
    const nowMs = this.#options.ports.clock.monotonicMs();
    // The waits of parallel calls overlap.
    this.#extensionMs += nowMs - Math.max(sinceMs, this.#extendedAtMs);
    this.#extendedAtMs = nowMs;
  };

  readonly #runTimerFired = (): void => {
    if (this.#extensionMs === 0) this.#expired("run", this.#policy.runTimeout!);
    else this.#cancelRun = this.#options.ports.timers.after(this.#extensionMs, this.#runTimerFired);
    this.#extensionMs = 0;
  };

  readonly #pause = (): (() => void) => {
    this.#cancelRun();
    this.#cancelIdle();
    this.#pauses++;
    return () => {
      if (--this.#pauses === 0) this.#start();
    };
  };

  /** Cancels the timers and calls `settle`. Repeated calls are harmless because a promise settles only once. */
  end(settle: () => void): void {
    this.#hasEnded = true;
    this.#pause();
    if (!this.#followsAfterEnd) this.#options.signal.removeEventListener("abort", this.#aborted);
    settle();
  }

  // Only record a timestamp, because resetting a timer for every streamed token would be expensive.
  readonly #heartbeat = (): void => {
    this.#lastActivityMs = this.#options.ports.clock.monotonicMs();
  };

  readonly #pauseIdle = (wait: Promise<unknown>): void => {
    const { clock } = this.#options.ports;
    if (this.#idlePauses++ === 0) this.#pausedAtMs = clock.monotonicMs();
    const resume = () => {
      if (--this.#idlePauses === 0)
        this.#lastActivityMs += clock.monotonicMs() - Math.max(this.#pausedAtMs, this.#lastActivityMs);
    };
    wait.then(resume, resume);
  };

  readonly #idle = (): void => {
    const { clock, timers } = this.#options.ports;
    const limitMs = this.#policy.idleTimeout!;
    const leftMs = this.#idlePauses > 0 ? limitMs : this.#lastActivityMs + limitMs - clock.monotonicMs();
    if (leftMs <= 0) this.#expired("idle", limitMs);
    else this.#cancelIdle = timers.after(leftMs, this.#idle);
  };

  readonly #aborted = (): void => this.#fail(this.#options.signal.reason);

  #expired(kind: "run" | "idle", limitMs: number): void {
    const elapsedMs = Math.round(this.#options.ports.clock.monotonicMs() - this.#startMs);
    const what = kind === "run" ? "did not finish" : "sent no heartbeat";
    const text = `"${this.#options.name}" ${what} within ${limitMs} ms (${elapsedMs} ms after its start)`;
    this.#fail(new AgentmaticError("Timeout", text, { details: { kind, limitMs, elapsedMs } }));
  }

  #fail(reason: unknown): void {
    this.end(() => {
      this.#controller.abort(reason);
      this.#reject(reason);
    });
  }
}
