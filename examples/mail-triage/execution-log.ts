import { randomBytes } from "node:crypto";
import { mkdirSync, openSync, writeSync } from "node:fs";
import { join } from "node:path";

/**
 * Logs when each node function starts and returns, independently of the engine and store. A store's unique keys would
 * hide duplicate executions, but these append-only files record all of them.
 */

/** One execution of a task, as recorded in the state. An entry in a later node's input proves that it was committed. */
export interface TrailEntry {
  readonly taskId: string;
  readonly exec: string;
}

export interface ProcessLine {
  readonly kind: "process";
  readonly proc: string;
  readonly pid: number;
  readonly t: number;
}

export interface StartLine {
  readonly kind: "start";
  /** Milliseconds on the host's monotonic clock, which all its processes share. */
  readonly t: number;
  readonly exec: string;
  readonly runId: string;
  readonly threadId: string;
  readonly taskId: string;
  readonly checkpointId: string;
  readonly step: number;
  readonly node: string;
  readonly attempt: number;
  readonly epoch: number;
  /** The executions whose writes are in the node's input. */
  readonly seen: readonly string[];
}

export interface EndLine {
  readonly kind: "end";
  readonly t: number;
  readonly exec: string;
  readonly ok: boolean;
}

export type LogLine = ProcessLine | StartLine | EndLine;

/** The fields of a node's context that are logged. */
export interface TaskContext {
  readonly runId: string;
  readonly threadId: string;
  readonly taskId: string;
  readonly checkpointId: string;
  readonly step: number;
  readonly node: string;
  readonly attempt: number;
  readonly epoch: number;
}

export const LOG_DIR_VARIABLE = "AGENTMATIC_WITNESS_DIR";

export function monotonicMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

/** Appends lines with one unbuffered write each, so that a SIGKILL loses nothing that was written. */
export class ExecutionLog {
  readonly #fd: number;
  readonly #proc: string = randomBytes(6).toString("hex");
  #count = 0;

  constructor(folder: string) {
    mkdirSync(folder, { recursive: true });
    this.#fd = openSync(join(folder, `${this.#proc}.jsonl`), "a");
    this.#append({ kind: "process", proc: this.#proc, pid: process.pid, t: monotonicMs() });
  }

  /** Logs the start of an execution and returns its ID. */
  start(context: TaskContext, seen: readonly TrailEntry[]): string {
    const exec = `${this.#proc}-${++this.#count}`;
    const { runId, threadId, taskId, checkpointId, step, node, attempt, epoch } = context;
    const location = { runId, threadId, taskId, checkpointId, step, node, attempt, epoch };
    this.#append({ kind: "start", t: monotonicMs(), exec, ...location, seen: seen.map((each) => each.exec) });
    return exec;
  }

  end(exec: string, ok: boolean): void {
    this.#append({ kind: "end", t: monotonicMs(), exec, ok });
  }

  #append(line: LogLine): void {
    writeSync(this.#fd, `${JSON.stringify(line)}\n`);
  }
}

let processLog: ExecutionLog | undefined;

/**
 * Wraps a node function to log its start and end, and to append an entry to the state's `trail`. The log file is
 * written only if AGENTMATIC_WITNESS_DIR is set.
 */
export function withExecutionLog<
  State extends { trail: readonly TrailEntry[] },
  Context extends TaskContext,
  Update extends object,
>(
  run: (state: State, context: Context) => Update | Promise<Update>,
): (state: State, context: Context) => Promise<Update & { trail: TrailEntry[] }> {
  return async (state, context) => {
    const folder = process.env[LOG_DIR_VARIABLE];
    if (folder && processLog === undefined) processLog = new ExecutionLog(folder);
    const exec = processLog?.start(context, state.trail) ?? `unlogged-${randomBytes(6).toString("hex")}`;
    try {
      const update = await run(state, context);
      processLog?.end(exec, true);
      return { ...update, trail: [{ taskId: context.taskId, exec }] };
    } catch (error) {
      processLog?.end(exec, false);
      throw error;
    }
  };
}
