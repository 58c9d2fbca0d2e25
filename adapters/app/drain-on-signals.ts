/**
 * Shuts down the apps of a process together with their host, on SIGTERM or SIGINT. Runs drain at once. If the host handles the signal,
 * the store stays usable until the process ends, and does not keep it alive. Otherwise this module stops the servers and exits.
 */

import { constants } from "node:os";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { AgentmaticError } from "../../src/errors.ts";
import { systemPorts } from "../../src/ports.ts";
import { interceptExit } from "../../src/run/globals/intercept-exit.ts";
import { countSignalListeners, startCountingSignalListeners } from "../../src/run/globals/signal-listeners.ts";
import type { AppLifecycle } from "./app-lifecycle.ts";
import { HostRequests } from "./host-requests.ts";

export interface HostedApp {
  readonly lifecycle: AppLifecycle;
  readonly closeServer: (() => unknown) | undefined;
  readonly drainMs: number;
}

type StopSignal = (typeof stopSignals)[number];

const stopSignals = ["SIGINT", "SIGTERM"] as const;
/** Time after the drain to release runs and close the store. With the default drain, this fits Kubernetes' 30 s. */
const closeTimeoutMs = 4_000;
/** A terminal and a package manager both pass on one Ctrl-C. */
const duplicateSignalMs = 1_000;
const pollMs = 50;

/** On `globalThis`, because each bundle or reload may have its own copy of this module. */
const shutdownKey = Symbol.for("agentmatic.shutdown");
const globals = globalThis as { [shutdownKey]?: ProcessShutdown };

// A host may add its own listeners before it calls `bootApp`.
startCountingSignalListeners();

/** A later app of the same name replaces the earlier one. */
export function drainOnSignals(app: HostedApp): void {
  globals[shutdownKey] ??= new ProcessShutdown();
  globals[shutdownKey].apps.set(app.lifecycle.name, app);
}

class ProcessShutdown {
  readonly apps: Map<string, HostedApp> = new Map();
  readonly #requests: HostRequests = new HostRequests();
  #hostExit: ReturnType<typeof deferExit> | undefined;
  #signalledAtMs: number | undefined;
  /**
   * False once a signal has arrived that would have ended the process, were it not for this class. Vite and NestJS finish by
   * removing their listener and sending the signal again.
   */
  #hostListens = true;
  #isClosed = false;

  constructor() {
    // These run first, so that they can count the host's listeners, and defer a listener's immediate exit.
    for (const signal of stopSignals) process.prependListener(signal, () => this.#onSignal(signal));
  }

  #onSignal(signal: StopSignal): void {
    const nowMs = systemPorts.clock.monotonicMs();
    if (countSignalListeners(signal) <= 1 + countPassiveListeners()) this.#hostListens = false;
    if (this.#isClosed && !this.#hostListens) process.exit();
    if (this.#signalledAtMs === undefined) {
      this.#signalledAtMs = nowMs;
      void this.#shutDown(signal);
    } else if (signal === "SIGINT" && nowMs - this.#signalledAtMs > duplicateSignalMs) this.#exit(exitCodeFor(signal));
  }

  async #shutDown(signal: StopSignal): Promise<void> {
    const apps = [...this.apps.values()];
    const drainMs = Math.max(...apps.map((app) => app.drainMs));
    const hostExit = deferExit(signal);
    this.#hostExit = hostExit;
    // A connection pool of the host, or a store that does not answer, must not keep the process alive.
    setTimeout(() => this.#exit(hostExit.code ?? process.exitCode), drainMs + closeTimeoutMs).unref();
    const isIdle = new Promise<void>((resolve) => process.once("beforeExit", () => resolve()));
    const hostStopped = Promise.race([this.#stopServers(apps), hostExit.requested, isIdle]);
    await Promise.all(
      apps.map(({ lifecycle, drainMs }) =>
        lifecycle.drain(drainMs, hostStopped).catch(logFailure(lifecycle, "Failed to close the app")),
      ),
    );
    this.#isClosed = true;
    hostExit.restore();
    // The host's own listeners may still be cleaning up, and the process then ends by itself.
    if (!this.#hostListens || hostExit.isRequested) process.exit(hostExit.code ?? process.exitCode);
  }

  #exit(code: typeof process.exitCode): void {
    this.#hostExit?.restore();
    process.exit(code);
  }

  /** Resolves once the servers have stopped, unless the host handles the signal, since only it knows when its work is done. */
  async #stopServers(apps: readonly HostedApp[]): Promise<void> {
    const requests = this.#requests;
    requests.retireConnections();
    const closers = apps.filter(({ closeServer }) => closeServer);
    let serversLeft = closers.length;
    for (const { closeServer, lifecycle } of closers)
      void untilClosed(closeServer!)
        .catch(logFailure(lifecycle, "closeServer failed"))
        .then(() => serversLeft--);
    do {
      if (closers.length === 0 && !this.#hostListens) requests.closeServers();
      await sleep(pollMs, undefined, { ref: false });
      requests.closeIdleConnections();
    } while (!this.#isClosed && (this.#hostListens || serversLeft > 0 || requests.open > 0));
  }
}

/**
 * Next.js and Nuxt call `process.exit` as soon as their own requests have ended, which would cut off executing runs. So does
 * a Deno server with `Deno.exit`. This postpones such a call. An exit that reports a failure still happens at once.
 */
function deferExit(signal: StopSignal) {
  const { promise: requested, resolve } = Promise.withResolvers<void>();
  const restore = interceptExit((code = process.exitCode) => {
    if (code && code !== exitCodeFor(signal)) {
      restore();
      process.exit(code);
    }
    Object.assign(deferred, { isRequested: true, code: code ?? undefined });
    resolve();
  });
  const deferred = { requested, isRequested: false, code: undefined as number | undefined, restore };
  return deferred;
}

/**
 * The package signal-exit, which many libraries load, listens without shutting anything down. Versions 4 and 3 publish
 * their number of listeners, by which they also recognize each other.
 */
function countPassiveListeners(): number {
  const emitters: ({ readonly count?: number } | undefined)[] = [
    Reflect.get(globalThis, Symbol.for("signal-exit emitter")),
    Reflect.get(process, "__signal_exit_emitter__"),
  ];
  return emitters.reduce((sum, emitter) => sum + (emitter?.count ?? 0), 0);
}

/** A Node server's `close()` returns the server, and reports its end with an event. */
async function untilClosed(closeServer: () => unknown): Promise<void> {
  const result = closeServer() as { once?(event: "close", listener: () => void): void } | undefined;
  await (typeof result?.once === "function" ? new Promise<void>((resolve) => result.once!("close", resolve)) : result);
}

function logFailure({ logger }: AppLifecycle, message: string): (thrown: unknown) => void {
  return (thrown) => logger.log("error", message, { error: AgentmaticError.from(thrown).message });
}

function exitCodeFor(signal: StopSignal): number {
  return 128 + constants.signals[signal];
}
