/**
 * A log that node functions write themselves, one file per process. It bypasses the engine and the store, whose unique
 * keys would hide duplicate executions.
 */
import { closeSync, mkdirSync, openSync, readdirSync, readSync, statSync, writeSync } from "node:fs";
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
  readonly #unfinished: Map<string, NodeStart> = new Map();

  constructor(folder: string) {
    this.#folder = folder;
  }

  starts(): NodeStart[] {
    return this.lines().filter((line) => line.at === "start");
  }

  /** Returns the node starts that have no matching end. */
  unfinished(): NodeStart[] {
    this.#readNewLines();
    return [...this.#unfinished.values()];
  }

  /** Returns all complete lines so far. Lines are ordered only within each process. */
  lines(): readonly ExecutionLogEntry[] {
    this.#readNewLines();
    return this.#lines;
  }

  #readNewLines(): void {
    for (const name of readdirSync(this.#folder)) {
      const offset = this.#read.get(name) ?? 0;
      const bytes = readFrom(join(this.#folder, name), offset);
      const length = bytes.lastIndexOf("\n") + 1;
      this.#read.set(name, offset + length);
      for (const line of bytes.toString("utf8", 0, length).split("\n")) {
        if (line === "") continue;
        const entry = JSON.parse(line) as ExecutionLogEntry;
        this.#lines.push(entry);
        if (entry.at === "start") this.#unfinished.set(entry.exec, entry);
        if (entry.at === "end") this.#unfinished.delete(entry.exec);
      }
    }
  }
}

function readFrom(path: string, position: number): Buffer {
  const bytes = Buffer.alloc(statSync(path).size - position);
  if (bytes.length === 0) return bytes;
  const descriptor = openSync(path, "r");
  try {
    return bytes.subarray(0, readSync(descriptor, bytes, { position }));
  } finally {
    closeSync(descriptor);
  }
}
