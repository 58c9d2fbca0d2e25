import { AgentmaticError } from "../../../errors.ts";
import { type Ports, systemPorts } from "../../../ports.ts";
import { createLruCache } from "../../../util/create-lru-cache.ts";
import { overrideMethods } from "../../../util/override-methods.ts";
import { threadsNeededFor } from "../../checkpoint/langgraph/companion-thread.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { checkDurationMs } from "./periodic-sweep.ts";

/** Options for `refreshed`. */
export interface RefreshedOptions {
  /**
   * The least time in milliseconds between two refreshes of one thread. Keep it well below the thread TTL.
   * Default: 60,000, or a tenth of the `ttlMs` of a `ThreadExpiry` on this saver if that is less.
   */
  readonly everyMs?: number;
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Ports;
}

/** Beyond this many threads, the oldest refresh times are forgotten, which only causes extra refreshes. */
const maxRememberedThreads = 10_000;
const defaultIntervalMs = 60_000;

interface Refresher {
  readonly inner: Saver;
  readonly usesDefaultInterval: boolean;
  intervalMs: number;
}

const refreshers = new WeakMap<Saver, Refresher>();

/** Wraps a saver so that reading a thread postpones its expiry. A failed refresh is logged and does not fail the read. */
export function refreshed<S extends Saver>(saver: S, { everyMs, ports = systemPorts }: RefreshedOptions = {}): S {
  const intervalMs = checkDurationMs("everyMs", everyMs ?? defaultIntervalMs);
  const refresher: Refresher = { inner: saver, usesDefaultInterval: everyMs === undefined, intervalMs };
  const refreshedAtMs = createLruCache<number>(maxRememberedThreads);
  const refresh = (threadId: string) => {
    const nowMs = ports.clock.monotonicMs();
    if (nowMs - (refreshedAtMs.get(threadId) ?? Number.NEGATIVE_INFINITY) < refresher.intervalMs) return;
    refreshedAtMs.set(threadId, nowMs);
    saver.touch(threadId, ports.clock.wallMs()).catch((thrown: unknown) => {
      const error = AgentmaticError.from(thrown).message;
      ports.logger.log("warn", "Failed to refresh a thread's TTL; it may expire early", { error });
    });
  };
  const get: Saver["get"] = async (threadId, ns, checkpointId) => {
    const found = await saver.get(threadId, ns, checkpointId);
    if (found) for (const id of threadsNeededFor(found.checkpoint)) refresh(id);
    return found;
  };
  const wrapper = overrideMethods<Saver, S>(saver, { get });
  refreshers.set(wrapper, refresher);
  return wrapper;
}

/** Shortens the default refresh interval of a `refreshed` saver to fit a thread TTL. Ignores other savers. */
export function fitRefreshInterval(saver: Saver, ttlMs: number): void {
  const refresher = refreshers.get(saver);
  if (refresher?.usesDefaultInterval) refresher.intervalMs = Math.min(refresher.intervalMs, ttlMs / 10);
}

/** Unwraps a `refreshed` saver, so that a sweep's own reads do not keep threads alive. */
export function withoutRefresh(saver: Saver): Saver {
  return refreshers.get(saver)?.inner ?? saver;
}
