import { type ChildProcess, spawn } from "node:child_process";
import process from "node:process";
import { createInterface } from "node:readline";
import { runtimeArguments } from "../../adapters/host/processes/runtime-arguments.ts";
import { AgentmaticError } from "../../src/errors.ts";

/** The worker program, which runs on the current runtime, and its arguments. */
export interface WorkerCommand {
  readonly script: string;
  readonly args: readonly string[];
}

/** A worker in a child process. It drains when its stdin closes, which also happens if this process is killed. */
export class WorkerProcess {
  /** Resolves with the worker's address. Rejects with `FailedPrecondition` if the worker exits first. */
  readonly listening: Promise<string>;
  /** Resolves with the signal or exit code. */
  readonly exited: Promise<string>;
  readonly #child: ChildProcess;

  constructor({ script, args }: WorkerCommand, env: NodeJS.ProcessEnv) {
    const child = spawn(process.execPath, [...runtimeArguments(script), ...args], {
      env,
      stdio: ["pipe", "pipe", "inherit"],
    });
    this.#child = child;
    // The pipe breaks when the worker dies, which `exited` reports.
    child.stdin.on("error", () => {});
    this.exited = new Promise((resolve) => {
      child.once("error", ({ message }) => resolve(message));
      child.once("exit", (code, signal) => resolve(signal ?? `exit code ${code}`));
    });
    this.listening = new Promise((resolve, reject) => {
      createInterface({ input: child.stdout }).on("line", (line) => {
        const address = /agentmatic-worker listening on (\S+)/.exec(line)?.[1];
        if (address === undefined) console.log(line);
        else resolve(address);
      });
      void this.exited.then((why) =>
        reject(new AgentmaticError("FailedPrecondition", `A worker did not start (${why}); see its error above.`)),
      );
    });
  }

  /** Drains the worker, and kills it if it is still running after `killMs`. */
  async stop(killMs: number): Promise<void> {
    const timer = setTimeout(() => this.kill(), killMs);
    this.#child.stdin?.end();
    await this.exited;
    clearTimeout(timer);
  }

  kill(): void {
    this.#child.kill("SIGKILL");
  }
}
