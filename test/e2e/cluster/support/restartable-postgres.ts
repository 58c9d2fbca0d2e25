/** A dedicated Postgres server that a test can crash and restart on the same data. */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { chownSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { freePort } from "../../../support/free-port.ts";
import { findAccount, findBinaries, reachableBinaries } from "../../../support/postgres/postgres-binaries.ts";
import { requireTool } from "../../../support/tools.ts";

const startTimeoutMs = 30_000;

export class RestartablePostgres {
  readonly url: string;
  readonly #home: string;
  readonly #command: readonly [string, ...string[]];
  readonly #account = findAccount();
  #server: ChildProcess | undefined;
  readonly #kill = () => this.#server?.kill("SIGQUIT");

  private constructor(home: string, bin: string, port: number) {
    this.#home = home;
    this.url = `postgres://postgres@127.0.0.1:${port}/postgres`;
    const flags = ["listen_addresses=127.0.0.1", `port=${port}`, "unix_socket_directories=", "fsync=on"];
    this.#command = [join(bin, "postgres"), "-D", join(home, "data"), ...flags.flatMap((flag) => ["-c", flag])];
    process.on("exit", this.#kill);
  }

  static async start(): Promise<RestartablePostgres> {
    const found = requireTool("postgres", findBinaries);
    const home = mkdtempSync(join(tmpdir(), "agentmatic-restart-"));
    const account = findAccount();
    if (account) chownSync(home, account.uid, account.gid);
    const bin = reachableBinaries(found, account, home);
    const flags = ["--no-sync", "--locale=C", "--encoding=UTF8", "--username=postgres", "--auth=trust"];
    const result = spawnSync(join(bin, "initdb"), [...flags, "-D", join(home, "data")], { ...account, cwd: home });
    if (result.status !== 0) throw new Error(`initdb failed: ${result.error?.message ?? result.stderr.toString()}`);
    const server = new RestartablePostgres(home, bin, await freePort());
    await server.up();
    return server;
  }

  /** Resolves once the server has finished any recovery and accepts connections. */
  async up(): Promise<void> {
    const [program, ...args] = this.#command;
    const child = spawn(program, args, { ...this.#account, cwd: this.#home, stdio: ["ignore", "ignore", "pipe"] });
    this.#server = child;
    await new Promise<void>((resolve, reject) => {
      let log = "";
      const timer = setTimeout(() => reject(new Error(`Postgres is not ready: ${log}`)), startTimeoutMs);
      child.once("exit", () => reject(new Error(`Postgres exited: ${log}`)));
      child.stderr!.setEncoding("utf8").on("data", (text: string) => {
        log = (log + text).slice(-4_000);
        if (!log.includes("ready to accept connections")) return;
        clearTimeout(timer);
        resolve();
      });
    });
  }

  /** Simulates a crash with an immediate shutdown, which flushes no buffers and closes no connection cleanly. */
  async crash(): Promise<void> {
    const child = this.#server;
    if (!child || child.exitCode !== null || child.signalCode !== null) return;
    const ended = new Promise<void>((resolve) => child.once("exit", () => resolve()));
    child.kill("SIGQUIT");
    await ended;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.crash();
    process.off("exit", this.#kill);
    rmSync(this.#home, { recursive: true, force: true, maxRetries: 5 });
  }
}
