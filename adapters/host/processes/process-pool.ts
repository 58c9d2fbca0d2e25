/** Runs several worker processes as one server, with a shared port and combined health checks and metrics. */
import process from "node:process";
import { AgentmaticError } from "../../../src/errors.ts";
import { createOperationsApp, type Health } from "../../../src/server/http/routes/health-and-metrics-routes.ts";
import { exposureOf } from "../auth/port-exposure.ts";
import { checkTls, type TlsOptions } from "../auth/tls.ts";
import { type Address, parseAddress } from "../network/address.ts";
import { startOperationsServer } from "../server/operations-server.ts";
import type { Listener, PortLimits } from "../server/rpc-server.ts";
import { mergeProcessMetrics, withoutGauges } from "../telemetry/merge-process-metrics.ts";
import { ChildSupervisor, type ChildSupervisorOptions } from "./child-supervisor.ts";
import { type Backend, startConnectionRouter } from "./connection-router.ts";

export interface ProcessPoolOptions extends Omit<ChildSupervisorOptions, "slot"> {
  readonly count: number;
  readonly tls?: TlsOptions | undefined;
  /** Only the connection limits apply here. */
  readonly limits?: PortLimits | undefined;
}

/** Extra time after the drain timeout before an unresponsive child is killed. */
const killGraceMs = 4_000;

export class ProcessPool {
  readonly #options: ProcessPoolOptions;
  /** The last metrics from each worker, reused if it does not respond. */
  readonly #lastMetrics: Map<string, string> = new Map();
  #children: readonly ChildSupervisor[] = [];
  /** The last known counters of workers that have exited. */
  #exitedCounters = "";
  #router: Listener | undefined;
  #operations: Listener | undefined;
  #stopping = false;

  constructor(options: ProcessPoolOptions) {
    this.#options = options;
  }

  get address(): Address {
    return this.#router!.address;
  }

  get metricsAddress(): Address | undefined {
    return this.#operations?.address;
  }

  get isStopping(): boolean {
    return this.#stopping;
  }

  /** Ids of the workers that are up. */
  get ids(): readonly string[] {
    return this.#backends.map(({ workerId }) => workerId);
  }

  /**
   * Starts all child processes. Resolves with undefined once they listen, or with the exit code of one that failed to
   * start. Throws the same address errors as `serveWorker`.
   *
   * @param onListening Called once the first child can take runs. From then on, the pool must be drained with `close`.
   */
  async open(listen: string, metrics: string | undefined, onListening?: () => void): Promise<number | undefined> {
    const { count, tls, limits, ...options } = this.#options;
    if (tls) checkTls(tls, "server");
    const operations = metrics === undefined ? undefined : parseAddress("metrics", metrics);
    const address = parseAddress("listen", listen);
    this.#router = await startConnectionRouter({
      address,
      tls,
      limits,
      logger: options.ports.logger,
      backends: () => this.#backends,
    });
    const { port } = this.#router.address;
    const exposure = exposureOf(address.host, tls);
    const slots = Array.from({ length: count }, (_, index) => ({ index, count, port, exposure }));
    this.#children = slots.map((slot) => new ChildSupervisor({ ...options, slot }));
    // This hook does not run on SIGKILL. The children then stop because their stdin closes.
    process.on("exit", () => this.#children.forEach((child) => void child.kill()));
    if (operations) this.#operations = await startOperationsServer(operations, this.#operationsApp().fetch);
    // One child starts first, so that a configuration error is printed only once.
    const [first, ...others] = this.#children;
    const exitCode = await first!.start();
    if (exitCode !== undefined) return exitCode;
    onListening?.();
    const codes = await Promise.all(others.map((child) => child.start()));
    return codes.find((code) => code !== undefined);
  }

  /** Drains all children. Throws if any exits with a non-zero code. */
  async close({ drainMs = 0 }: { drainMs?: number } = {}): Promise<void> {
    this.#stopping = true;
    const codes = await Promise.all(this.#children.map((child) => child.stop(drainMs + killGraceMs)));
    await Promise.all([this.#router?.close(), this.#operations?.close()]);
    const failed = codes.findIndex((code) => code !== 0);
    if (failed >= 0)
      throw new AgentmaticError("Internal", `Worker process ${failed} exited with code ${codes[failed]}.`);
  }

  get #backends(): readonly Backend[] {
    return this.#children.flatMap(({ slot, report, ready, secret }) =>
      report ? { ...report, index: slot.index, ready, secret } : [],
    );
  }

  #operationsApp() {
    return createOperationsApp({
      health: () => ({ ok: true, reasons: [] }),
      ready: () => this.#ready(),
      metrics: () => this.#metrics(),
    });
  }

  /** The pool is ready if any child is, because the others will soon restart or recover. */
  async #ready(): Promise<Health> {
    if (this.#stopping) return { ok: false, reasons: ["draining"] };
    const all = await Promise.all(this.#children.map((child) => child.health()));
    const ok = all.some((each) => each.ok);
    return { ok, reasons: ok ? [] : [...new Set(all.flatMap(({ reasons }) => reasons))] };
  }

  async #metrics(): Promise<string> {
    await Promise.all(
      this.#children.map(async (child) => {
        const workerId = child.report?.workerId;
        const text = await child.request("metrics");
        if (workerId !== undefined && text !== undefined) this.#lastMetrics.set(workerId, text);
      }),
    );
    for (const [workerId, text] of this.#lastMetrics) {
      if (this.ids.includes(workerId)) continue;
      this.#lastMetrics.delete(workerId);
      this.#exitedCounters = mergeProcessMetrics([this.#exitedCounters, withoutGauges(text)]);
    }
    return mergeProcessMetrics([...this.#lastMetrics.values(), this.#exitedCounters]);
  }
}
