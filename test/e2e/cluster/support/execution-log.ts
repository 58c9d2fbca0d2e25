/**
 * A log that node functions write themselves, one file per process. It bypasses the engine and the store, whose unique
 * keys would hide duplicate executions.
 */
import { mkdirSync, openSync, readdirSync, readFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import type { NodeContext } from "../../../../src/mod.ts";

/** Identifies a task execution in graph state. If a later node sees the mark, the execution was committed. */
export interface ExecutionMark {
  readonly taskId: string;
  readonly exec: string;
}

export interface NodeStart {
  readonly at: "start";
  /** Milliseconds on the machine's monotonic clock, which all its processes share. */
  readonly t: number;
  readonly exec: string;
  readonly pid: number;
  readonly runId: string;
  readonly threadId: string;
  readonly taskId: string;
  readonly node: string;
  readonly step: number;
  readonly attempt: number;
  readonly epoch: number;
  /** The executions whose writes the node found in its input. */
  readonly seen: readonly string[];
}

export interface NodeEnd {
  readonly at: "end";
  readonly t: number;
  readonly exec: string;
}

/** An external side effect and its idempotency key. */
export interface Effect {
  readonly at: "effect";
  readonly t: number;
  readonly key: string;
  /** Names the effect independently of the engine's IDs. */
  readonly what: string;
}

export type ExecutionLogEntry = NodeStart | NodeEnd | Effect;

export const executionLogVariable = "AGENTMATIC_CLUSTER_EXECUTION_LOG";

export function nowMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

let file: number | undefined;
let count = 0;

function append(line: ExecutionLogEntry): void {
  const folder = process.env[executionLogVariable];
  if (!folder) return;
  if (file === undefined) {
    mkdirSync(folder, { recursive: true });
    file = openSync(join(folder, `${process.pid}.jsonl`), "a");
  }
  // Each line is one unbuffered write, so SIGKILL cannot lose it.
  writeSync(file, `${JSON.stringify(line)}\n`);
}

/** Logs the start of a node. The returned `end` logs its end and returns the mark to add to the state. */
export function logNodeStart(context: NodeContext, trail: readonly ExecutionMark[]): { end(): ExecutionMark } {
  const exec = `${process.pid}-${++count}`;
  const { runId, threadId, taskId, node, step, attempt, epoch } = context;
  const seen = trail.map((mark) => mark.exec);
  append({
    at: "start",
    t: nowMs(),
    exec,
    pid: process.pid,
    runId,
    threadId,
    taskId,
    node,
    step,
    attempt,
    epoch,
    seen,
  });
  return {
    end() {
      append({ at: "end", t: nowMs(), exec });
      return { taskId, exec };
    },
  };
}

/** Logs a simulated external side effect. */
export function logEffect(
  { idempotencyKey, runId }: Pick<NodeContext, "idempotencyKey" | "runId">,
  name: string,
): void {
  append({ at: "effect", t: nowMs(), key: idempotencyKey, what: `${runId}: ${name}` });
}

/** Parses the execution logs incrementally, so that tests can poll them. */
export class ExecutionLogReader {
  readonly #folder: string;
  readonly #read: Map<string, number> = new Map();
  readonly #lines: ExecutionLogEntry[] = [];

  constructor(folder: string) {
    this.#folder = folder;
  }

  starts(): NodeStart[] {
    return this.lines().filter((line) => line.at === "start");
  }

  /** Returns all complete lines so far. Lines are ordered only within each process. */
  lines(): readonly ExecutionLogEntry[] {
    for (const name of readdirSync(this.#folder)) {
      const bytes = readFileSync(join(this.#folder, name));
      const from = this.#read.get(name) ?? 0;
      const to = bytes.lastIndexOf(10) + 1;
      this.#read.set(name, to);
      for (const line of bytes.subarray(from, to).toString("utf8").split("\n")) {
        if (line === "") continue;
        this.#lines.push(JSON.parse(line) as ExecutionLogEntry);
      }
    }
    return this.#lines;
  }
}
