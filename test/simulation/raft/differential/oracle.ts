// Runs the Go program in test/simulation/raft/oracle, which applies histories to etcd's Raft library.
import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { oracleProgram } from "../../../support/etcd/etcd-raft.ts";
import type { Event } from "./event.ts";
import type { Hints } from "./known-differences.ts";

const endLine = '"end"\n';

export class Oracle implements Disposable {
  readonly #process: ChildProcessWithoutNullStreams;
  #output = "";
  #errors = "";
  #pending: { resolve(lines: string[]): void; reject(error: Error): void } | undefined;

  private constructor(program: string) {
    this.#process = spawn(program, [], { stdio: ["pipe", "pipe", "pipe"] });
    const { stdin, stdout, stderr } = this.#process;
    stdout.setEncoding("utf8").on("data", (text: string) => this.#read(text));
    stderr.setEncoding("utf8").on("data", (text: string) => {
      this.#errors = (this.#errors + text).slice(-4_000);
    });
    stdin.on("error", () => {});
    this.#process.once("close", () => this.#pending?.reject(new Error(`The oracle exited: ${this.#errors}`)));
  }

  /** Builds the program if necessary. If a tool is missing, the error says what to install. */
  static async start(): Promise<Oracle> {
    return new Oracle(await oracleProgram());
  }

  /** Applies events to a fresh cluster and returns one JSON line per event. Calls must not overlap. */
  play(events: readonly (Event & Hints)[]): Promise<readonly string[]> {
    const lines = events.map((event) => `${JSON.stringify(event)}\n`);
    return new Promise((resolve, reject) => {
      this.#pending = { resolve, reject };
      this.#process.stdin.write(`${lines.join("")}{"op":"end"}\n`);
    });
  }

  #read(text: string): void {
    this.#output += text;
    if (!this.#output.endsWith(endLine)) return;
    const lines = this.#output.slice(0, -endLine.length).split("\n");
    this.#output = "";
    this.#pending?.resolve(lines.slice(0, -1));
  }

  [Symbol.dispose](): void {
    // The oracle exits when stdin closes.
    this.#process.stdin.end();
  }
}
