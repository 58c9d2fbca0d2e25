/** Supervises one child process of `--processes`, restarting it when it exits or hangs. */

import { type ChildProcess, spawn } from "node:child_process";
import process from "node:process";
import { createInterface } from "node:readline";
import { type Ports, sleep } from "../../../src/ports.ts";
import { allowOwnHost } from "../../../src/run/residency/outbound/own-hosts.ts";
import type { Health } from "../../../src/server/http/routes/health-and-metrics-routes.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../../src/util/backoff.ts";
import { createSecret, secretHeader } from "../auth/parent-authentication.ts";
import type { Exposure } from "../auth/port-exposure.ts";
import { isInDenoExecutable, isInExecutable } from "../package-info.ts";
import type { Backend } from "./connection-router.ts";
import { runtimeArguments } from "./runtime-arguments.ts";

/** A child's position in the process pool, passed to it in an environment variable. */
export interface ProcessSlot {
  readonly index: number;
  readonly count: number;
  /** The pool's shared public port. */
  readonly port: number;
  /** That port's exposure, which a child cannot tell from its own loopback address. */
  readonly exposure: Exposure;
  /** Authenticates the parent on this child's ports. */
  readonly secret: string;
}

/** What a child prints to stdout once it is listening, as `agentmatic-process {…}`. */
export interface StartupReport extends Omit<Backend, "index" | "ready" | "secret"> {
  readonly operationsPort: number;
}

export const slotVariable = "AGENTMATIC_PROCESS";
const reportPrefix = "agentmatic-process ";

/** A short timeout keeps a blocked child from delaying the pool's health and metrics responses. */
const requestTimeoutMs = 1_000;
const healthCheckIntervalMs = 1_000;
/** Extra time beyond `busyMs` before an unresponsive child is killed. */
const graceMs = 5_000;
const minFailedChecks = 3;
const restartBackoff: BackoffPolicy = { initialMs: 100, maxMs: 30_000 };
/** The restart delay resets once a child has run for this long. */
const stableUptimeMs = 60_000;

export interface ChildSupervisorOptions {
  readonly slot: Omit<ProcessSlot, "secret">;
  /** The parent's command-line arguments. Loopback addresses are appended for the child. */
  readonly args: readonly string[];
  readonly ports: Ports;
  /** A child whose event loop is blocked for longer loses its runs and is killed. */
  readonly busyMs: number;
}

interface ExitStatus {
  readonly code: number;
  readonly why: string;
}

export class ChildSupervisor {
  readonly slot: Omit<ProcessSlot, "secret">;
  readonly #options: ChildSupervisorOptions;
  readonly #stopping = new AbortController();
  #child: ChildProcess | undefined;
  #report: StartupReport | undefined;
  #secret = "";
  #ready = true;
  #exited: Promise<ExitStatus> = Promise.resolve({ code: 0, why: "" });

  constructor(options: ChildSupervisorOptions) {
    this.slot = options.slot;
    this.#options = options;
  }

  /** Undefined while the child is starting. */
  get report(): StartupReport | undefined {
    return this.#report;
  }

  /** Changes at each start, because another user could bind a dead process's port and be sent the old one. */
  get secret(): string {
    return this.#secret;
  }

  /** Whether the child passed its last readiness check. */
  get ready(): boolean {
    return this.#ready;
  }

  /**
   * Starts and supervises the child. If it exits before it first listens, returns its exit code and does not restart
   * it.
   */
  async start(): Promise<number | undefined> {
    const reported = this.#spawn();
    const status = await Promise.race([reported, this.#exited]);
    if (!status) {
      void this.#restartOnExit();
      void this.#killIfUnresponsive();
    }
    return status?.code;
  }

  /** Queries the child's readiness. `responded` is false if the child did not respond. */
  async health(): Promise<Health & { readonly responded: boolean }> {
    const body = await this.request("readyz");
    if (body === undefined) return { ok: false, reasons: [this.#report ? "busy" : "starting"], responded: false };
    const { ok = false, reasons = [] } = JSON.parse(body) as Partial<Health>;
    return { ok, reasons, responded: true };
  }

  /** Fetches a path from the child's operations port. Returns undefined on failure or timeout. */
  async request(path: string): Promise<string | undefined> {
    if (!this.#report) return undefined;
    try {
      const signal = AbortSignal.timeout(requestTimeoutMs);
      const headers = { [secretHeader]: this.#secret };
      const url = new URL(`http://127.0.0.1:${this.#report.operationsPort}/${path}`);
      allowOwnHost(url);
      return await (await fetch(url, { signal, headers })).text();
    } catch {
      return undefined;
    }
  }

  /** Drains the child, killing it after `killMs`. Resolves with its exit code, or with 0 if it was not serving. */
  async stop(killMs: number): Promise<number> {
    this.#stopping.abort();
    // A child that is still loading has no runs, and would notice the request only once it has loaded.
    if (!this.#report && this.#child?.kill("SIGKILL")) return await this.#exited.then(() => 0);
    this.#child?.stdin?.end();
    const cancel = this.#options.ports.timers.after(killMs, () => this.kill());
    const { code } = await this.#exited;
    cancel();
    return code;
  }

  kill(): void {
    this.#child?.kill("SIGKILL");
  }

  async #restartOnExit(): Promise<void> {
    const { clock, timers, logger } = this.#options.ports;
    const { signal } = this.#stopping;
    for (let restarts = 0, startMs = clock.monotonicMs(); ; startMs = clock.monotonicMs()) {
      const { why } = await this.#exited;
      if (signal.aborted) return;
      if (clock.monotonicMs() - startMs > stableUptimeMs) restarts = 0;
      const pauseMs = exponentialDelayMs(restartBackoff, restarts++);
      logger.log("warn", "Worker process exited; restarting it", { process: this.slot.index, why, pauseMs });
      await sleep(timers, pauseMs, signal).catch(() => {});
      if (signal.aborted) return;
      void this.#spawn();
    }
  }

  /** Kills an unresponsive child, which is the only way to stop a node that never yields the event loop. */
  async #killIfUnresponsive(): Promise<void> {
    const { ports, busyMs } = this.#options;
    const { signal } = this.#stopping;
    for (let failedChecks = 0, lastResponseMs = ports.clock.monotonicMs(); !signal.aborted; ) {
      await sleep(ports.timers, healthCheckIntervalMs, signal).catch(() => {});
      const { ok, responded } = await this.health();
      this.#ready = ok;
      failedChecks = responded || !this.#report ? 0 : failedChecks + 1;
      if (failedChecks === 0) lastResponseMs = ports.clock.monotonicMs();
      // Elapsed time alone is not enough, because the parent itself may have been paused.
      if (failedChecks < minFailedChecks || ports.clock.monotonicMs() - lastResponseMs < busyMs + graceMs) continue;
      ports.logger.log("warn", "Worker process is unresponsive; killing it", { process: this.slot.index, busyMs });
      this.kill();
      failedChecks = 0;
    }
  }

  /** Spawns the child and resolves when it listens. Never resolves if it exits first. */
  #spawn(): Promise<void> {
    const program =
      isInExecutable || isInDenoExecutable ? [] : [...process.execArgv, ...runtimeArguments(process.argv[1] ?? "")];
    const addressArgs = ["--listen", "127.0.0.1:0", "--metrics", "127.0.0.1:0"];
    this.#secret = createSecret();
    const child = spawn(process.execPath, [...program, ...this.#options.args, ...addressArgs], {
      env: { ...process.env, [slotVariable]: JSON.stringify({ ...this.slot, secret: this.#secret }) },
      // The child stops when its stdin closes, which also happens if the parent is killed.
      stdio: ["pipe", "pipe", "inherit"],
    });
    this.#child = child;
    child.stdin.on("error", () => {});
    this.#exited = new Promise((resolve) => {
      const end = (status: ExitStatus) => {
        this.#report = undefined;
        resolve(status);
      };
      child.once("error", ({ message }) => end({ code: 1, why: message }));
      child.once("exit", (code, signal) => end({ code: code ?? 1, why: signal ?? `exit code ${code}` }));
    });
    return new Promise((resolve) => {
      createInterface({ input: child.stdout }).on("line", (line) => {
        if (!line.startsWith(reportPrefix)) {
          process.stdout.write(`${line}\n`);
          return;
        }
        this.#report = JSON.parse(line.slice(reportPrefix.length)) as StartupReport;
        resolve();
      });
    });
  }
}

/** Reads this process's slot and removes it from the environment, so that subprocesses do not inherit it. */
export function takeProcessSlot(): ProcessSlot | undefined {
  const text = process.env[slotVariable];
  delete process.env[slotVariable];
  return text ? (JSON.parse(text) as ProcessSlot) : undefined;
}

export function reportToParent(report: StartupReport): void {
  process.stdout.write(`${reportPrefix}${JSON.stringify(report)}\n`);
}
