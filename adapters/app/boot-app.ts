/** Ties an app to the life of the server that hosts it. */

import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../src/errors.ts";
import { type Logger, sleep, systemPorts } from "../../src/ports.ts";
import { checkCount, checkObject } from "../../src/run/request/field-validators.ts";
import { defaultDrainMs } from "../host/options/worker-options.ts";
import { type AppLifecycle, findLifecycle } from "./app-lifecycle.ts";
import type { App } from "./create-app.ts";
import { drainOnSignals } from "./drain-on-signals.ts";

/** Options for `bootApp`. */
export interface BootOptions {
  /**
   * Stops your own server at the signal, such as `() => server.close()`. Return a promise, or the Node server, to keep the
   * store open until it has stopped. Omit this in a framework that handles the signal itself, such as Next.js or SvelteKit.
   */
  readonly closeServer?: (() => unknown) | undefined;
  /** How long open requests and executing runs may continue after the signal. Default: 25,000. */
  readonly drainMs?: number | undefined;
}

const optionNames: OptionNames<BootOptions> = { closeServer: true, drainMs: true };
/** Frameworks answer no request until their boot hook returns, and a store that drops packets takes long to fail. */
const maxBootWaitMs = 5_000;
const retryIntervalMs = 2_000;
/** Timers cannot wait much longer. */
const maxDrainMs = 2_000_000_000;

/**
 * Starts an app inside a web server, and shuts both down gracefully. Call it once, at boot.
 *
 * If the store is unreachable, it resolves anyway and keeps trying, and the app's calls throw `Unavailable` meanwhile. On
 * SIGTERM or SIGINT the app takes on no more work, and open requests and executing runs get `drainMs` to finish. Then the
 * store closes and the process exits. If other code handles the signal, the store stays usable for as long as that keeps the process
 * alive, up to `drainMs`. Inside a worker, an `agentmatic` command or a build, it does nothing.
 *
 * @throws `InvalidArgument` for an invalid option, store URL or variable, and whatever else `app.start()` throws, except
 * `Unavailable`.
 * @example
 * ```ts
 * const server = serve(routes);
 * await bootApp(app, { closeServer: () => server.close() });
 * ```
 */
export async function bootApp(app: App<object>, options: BootOptions = {}): Promise<void> {
  const lifecycle = findLifecycle(app);
  if (!lifecycle) throw invalid("app", "must be the result of createApp()");
  checkObject("options", options);
  checkNames("", options, optionNames, { server: "closeServer" });
  const { closeServer, drainMs = defaultDrainMs } = options;
  checkCount("drainMs", drainMs, 0, maxDrainMs);
  if (closeServer !== undefined && typeof closeServer !== "function")
    throw invalid("closeServer", "must be a function, such as () => server.close()");
  if (lifecycle.isOnlyImported) return await app.start();
  drainOnSignals({ lifecycle, closeServer, drainMs });

  const firstAttempt = app.start();
  const slowStore = Promise.withResolvers<void>();
  const cancelWait = systemPorts.timers.after(maxBootWaitMs, slowStore.resolve);
  try {
    await Promise.race([firstAttempt, slowStore.promise]);
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Unavailable")) throw thrown;
  } finally {
    cancelWait();
  }
  // Without background work there is nothing to resume, and each call tries the store itself.
  if (lifecycle.hasBackgroundWork) void retryUntilStarted(firstAttempt, app, lifecycle);
}

async function retryUntilStarted(
  firstAttempt: Promise<void>,
  app: App<object>,
  lifecycle: AppLifecycle,
): Promise<void> {
  const { logger, stopping } = lifecycle;
  let lastCode: string | undefined;
  for (let attempt = firstAttempt; ; attempt = app.start()) {
    try {
      await attempt;
      if (lastCode) logger.log("warn", "Connected to the store; the app has started");
      return;
    } catch (thrown) {
      if (stopping.aborted) return;
      const error = AgentmaticError.from(thrown);
      if (error.code !== lastCode) logStartFailure(logger, error);
      lastCode = error.code;
    }
    await sleep(systemPorts.timers, retryIntervalMs, stopping).catch(() => undefined);
    if (stopping.aborted) return;
  }
}

/** A store that answers only after boot may still refuse the app's settings, and there is no caller left to throw to. */
function logStartFailure(logger: Logger, { code, message }: AgentmaticError): void {
  if (code === "Unavailable") logger.log("warn", "Store is unreachable at start-up; retrying", { error: message });
  else logger.log("error", "Failed to start the app; retrying", { code, error: message });
}
