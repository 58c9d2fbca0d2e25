/** Runs in the browser, so it imports nothing of the engine. */

import { AgentmaticError, type ErrorValue, invalid, isErrorCode } from "../../errors.ts";
import { sleep, systemPorts } from "../../ports.ts";
import { readServerEvents } from "../../util/read-server-events.ts";
import { heartbeatIntervalMs } from "../../util/stream-keepalive.ts";
import { hasEnded, type RunSnapshot } from "../run-handle/submitted-run.ts";
import { type ConnectionBudget, connectionBudgetOf } from "./connection-budget.ts";

/** What a page knows of a run. Values are JSON, so a date is a string. */
export interface RunStoreState<Output = unknown, Progress = unknown>
  extends Omit<RunSnapshot<Output, Progress>, "status"> {
  /** `loading` before the first response, and `unavailable`, with an `error`, once the server has refused the page. */
  readonly status: RunSnapshot["status"] | "loading" | "unavailable";
  /** True while the server cannot be reached. The other fields keep their last values. */
  readonly isReconnecting: boolean;
}

/** A run in a page. Its methods need no `this`. */
export interface RunStore<Output = unknown, Progress = unknown> {
  /** Calls `listener` after each change. The store is connected while it has listeners and the run has not ended. */
  subscribe(listener: () => void): () => void;
  /** Returns the same object until the next change. */
  getSnapshot(): RunStoreState<Output, Progress>;
  /** Returns the state `loading`, for server rendering. */
  getServerSnapshot(): RunStoreState<Output, Progress>;
  /** Throws like `SubmittedRun.answer`, and `PermissionDenied` for a request for staff. */
  answer(interruptId: string, value: unknown): Promise<void>;
  cancel(): Promise<void>;
}

/** Options for `createRunStore`. */
export interface RunStoreOptions {
  /** The path or URL at which `runHandler` is served. */
  readonly api: string;
  /** The ID that `submit` returned. */
  readonly id: string;
  /** Replaces the global `fetch`, for example to add a header or cross-origin credentials. */
  readonly fetch?: (url: string, init: RequestInit) => Promise<Response>;
}

/** A workflow or graph, as in `createRunStore<typeof invoice>`. */
interface HasRuns<Output = unknown, Progress = unknown> {
  run(id: string): { get(): Promise<RunSnapshot<Output, Progress>> };
}

/** Leaves a call with no type argument or any other, including `any`, to the next overload. */
type OnlyIfDefinition<Definition> = unknown extends Definition ? never : Definition extends HasRuns ? unknown : never;

const minRetryMs = 250;
const maxRetryMs = 5_000;
/** A store without a stream polls less often the longer nothing has changed, within these bounds. */
const minPollMs = 250;
const maxPollMs = 5_000;
/** A connection without even a heartbeat for this long is dead, as after a change of network. */
const maxSilenceMs = 3 * heartbeatIntervalMs;

/**
 * Follows a run through `runHandler`, and reconnects by itself. It connects to nothing before its first listener. If a page
 * follows more runs than its browser has connections for, the others poll.
 *
 * @throws `InvalidArgument` without `api` or `id`.
 * @example
 * ```ts
 * const store = useMemo(() => createRunStore<typeof invoice>({ api: "/api/runs", id }), [id]);
 * const { status, progress } = useSyncExternalStore(store.subscribe, store.getSnapshot, store.getServerSnapshot);
 * ```
 */
export function createRunStore<Definition = never>(
  options: RunStoreOptions & OnlyIfDefinition<Definition>,
): Definition extends HasRuns<infer Output, infer Progress> ? RunStore<Output, Progress> : never;
/** Creates a store for a run whose output and progress have these types. */
export function createRunStore<Output = unknown, Progress = unknown>(
  options: RunStoreOptions,
): RunStore<Output, Progress>;
export function createRunStore<Output, Progress>(options: RunStoreOptions): RunStore<Output, Progress> {
  type State = RunStoreState<Output, Progress>;
  for (const field of ["api", "id"] as const)
    if (typeof options?.[field] !== "string" || !options[field]) throw invalid(field, "must be a non-empty string");
  const send = (action: string, init: RequestInit) =>
    (options.fetch ?? fetch)(`${options.api.replace(/\/+$/, "")}/${encodeURIComponent(options.id)}/${action}`, init);
  const post = async (action: string, body: object) => {
    const headers = { "content-type": "application/json" };
    const response = await send(action, { method: "POST", headers, body: JSON.stringify(body) });
    if (response.ok) return follower?.hurry();
    const { code, message, details = {} } = await readError(response);
    throw new AgentmaticError(code, message, { details });
  };
  const loading: State = { status: "loading", interrupts: [], isReconnecting: false };
  const listeners = new Set<{ readonly listener: () => void }>();
  let state = loading;
  let follower: RunFollower<State> | undefined;
  const update = (change: (state: State) => State) => {
    const next = change(state);
    if (JSON.stringify(next) === JSON.stringify(state)) return false;
    state = next;
    // A listener that throws must not look like a lost connection.
    for (const { listener } of listeners) queueMicrotask(listener);
    return true;
  };
  return {
    subscribe(listener) {
      const entry = { listener };
      listeners.add(entry);
      if (!follower && !hasEnded(state.status)) {
        follower = new RunFollower<State>(send, update);
        void follower.follow(connectionBudgetOf(options.api));
      }
      return () => {
        if (!listeners.delete(entry) || listeners.size > 0) return;
        follower?.stop();
        follower = undefined;
      };
    },
    getSnapshot: () => state,
    getServerSnapshot: () => loading,
    answer: (interruptId, value) => post("answer", { interruptId, value }),
    cancel: () => post("cancel", {}),
  };
}

type Send = (action: string, init: RequestInit) => Promise<Response>;
/** Returns whether the state has changed. */
type Update<State> = (change: (state: State) => State) => boolean;

/** Streams or polls one run, until it has ended, the server refuses the page, or `stop` is called. */
class RunFollower<State extends RunStoreState> {
  readonly #send: Send;
  readonly #update: Update<State>;
  #isOver = false;
  /** Aborts the current request or pause. */
  #current: AbortController = new AbortController();
  #isPausing = false;
  /** The connections in a row that have brought no snapshot. */
  #failures = 0;
  #pollMs = minPollMs;

  constructor(send: Send, update: Update<State>) {
    this.#send = send;
    this.#update = update;
  }

  async follow(budget: ConnectionBudget): Promise<void> {
    const { timers, random } = systemPorts;
    while (!this.#isOver) {
      const action = await budget.use(
        () => this.#read("watch"),
        () => this.#read("status"),
      );
      if (this.#isOver) return;
      // The server ends each stream after a while, which is not worth showing.
      if (this.#failures > 0) this.#update((state) => ({ ...state, isReconnecting: true }));
      const isPolling = action === "status" && this.#failures === 0;
      const delayMs = isPolling ? this.#pollMs : Math.min(maxRetryMs, minRetryMs * 2 ** this.#failures);
      this.#pollMs = Math.min(maxPollMs, this.#pollMs * 1.5);
      this.#current = new AbortController();
      this.#isPausing = true;
      await sleep(timers, delayMs * (0.5 + random.next() / 2), this.#current.signal).catch(() => undefined);
      this.#isPausing = false;
    }
  }

  /** Polls at once and often, because the page has just changed the run. */
  hurry(): void {
    this.#pollMs = minPollMs;
    if (this.#isPausing) this.#current.abort();
  }

  stop(): void {
    this.#isOver = true;
    this.#current.abort();
  }

  /** Makes one request, and never rejects. */
  async #read<Action extends "watch" | "status">(action: Action): Promise<Action> {
    if (this.#isOver) return action;
    const connection = new AbortController();
    const watchSilence = () => systemPorts.timers.after(maxSilenceMs, () => connection.abort());
    let cancelWatchdog = watchSilence();
    this.#current = connection;
    this.#failures++;
    try {
      const response = await this.#send(action, { signal: connection.signal });
      if (isRefusal(response, action === "watch" ? "text/event-stream" : "application/json")) {
        const error = await readError(response);
        this.#show((state) => ({ ...state, status: "unavailable", error, isReconnecting: false }), true);
      } else if (response.ok && action === "status") this.#showSnapshot(await response.json());
      else if (response.ok) {
        for await (const { data } of readServerEvents(response.body)) {
          cancelWatchdog();
          cancelWatchdog = watchSilence();
          if (data) this.#showSnapshot(JSON.parse(data));
          if (this.#isOver) break;
        }
      }
    } catch {
      // The next connection starts with the whole snapshot, so nothing is lost.
    } finally {
      cancelWatchdog();
      connection.abort();
    }
    return action;
  }

  #showSnapshot(snapshot: unknown): void {
    const next = { ...(snapshot as State), isReconnecting: false };
    this.#failures = 0;
    this.#show(() => next, hasEnded(next.status));
  }

  #show(change: (state: State) => State, isLast: boolean): void {
    if (this.#isOver) return;
    if (this.#update(change)) this.#pollMs = minPollMs;
    this.#isOver = isLast;
  }
}

/** A successful response of another type is usually a sign-in page. */
function isRefusal({ ok, status, headers }: Response, expectedType: string): boolean {
  if (ok) return !headers.get("content-type")?.startsWith(expectedType);
  return status < 500 && status !== 408 && status !== 429;
}

async function readError(response: Response): Promise<ErrorValue> {
  const body = (await response.json().catch(() => undefined)) as { readonly error?: ErrorValue } | undefined;
  if (body?.error && isErrorCode(body.error.code)) return body.error;
  const message = `The server responded with status ${response.status}, and not as runHandler does. Check the api option.`;
  return { code: response.status >= 500 ? "Unavailable" : "FailedPrecondition", message };
}
