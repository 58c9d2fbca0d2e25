/**
 * Recognizes the tools that only work as MCP tasks, whose results the official clients cannot read. Under the specification of 2025-11-25
 * the tool list marks them. Under that of 2026-07-28 only a call shows it: see https://modelcontextprotocol.github.io/ext-tasks.
 */
import { AgentmaticError } from "../../../errors.ts";
import { emitWarning } from "../../../util/optional-runtime-apis.ts";
import { readProperty } from "../../../util/read-property.ts";

const missingCapabilityCode = -32021;
const tasksExtension = "io.modelcontextprotocol/tasks";

/** An agent may load its tools for each run, which must not repeat the warning. */
const warnedNames: Set<string> = new Set();
const maxWarnedNames = 1_000;

export function warnAboutTaskOnlyTool(name: string): void {
  if (warnedNames.has(name)) return;
  if (warnedNames.size >= maxWarnedNames) warnedNames.clear();
  warnedNames.add(name);
  emitWarning(
    `MCP tool "${name}" only works as a task, which is not supported, so models are not offered it. Exclude it with filter.`,
  );
}

/** Watches the calls of one tool. A server may ask for a task only for some inputs, so a tool that has ever answered stays. */
export class TaskOnlyDetector {
  isTaskOnly = false;
  readonly #name: string;
  #hasAnswered = false;

  constructor(name: string) {
    this.#name = name;
  }

  /** Throws `Unsupported` if the server asks for a task. */
  async watch<Result>(call: Promise<Result>): Promise<Result> {
    try {
      const result = await call;
      this.#hasAnswered = true;
      this.isTaskOnly = false;
      return result;
    } catch (thrown) {
      const hasStarted = readPath(thrown, "data", "resultType") === "task";
      if (!hasStarted && !lacksTasksExtension(thrown)) throw thrown;
      this.isTaskOnly = !this.#hasAnswered;
      if (this.isTaskOnly) warnAboutTaskOnlyTool(this.#name);
      const outcome = hasStarted
        ? "has started as an MCP task, whose result cannot be read"
        : "needs an MCP task, and has not run";
      throw new AgentmaticError("Unsupported", `This call of tool "${this.#name}" ${outcome}. Do not repeat it.`, {
        cause: thrown,
      });
    }
  }
}

function lacksTasksExtension(thrown: unknown): boolean {
  const required = readPath(thrown, "data", "requiredCapabilities", "extensions", tasksExtension);
  return readProperty(thrown, "code") === missingCapabilityCode && required !== undefined;
}

function readPath(value: unknown, ...path: string[]): unknown {
  return path.reduce((each, name) => readProperty(each, name), value);
}
