/** Derives from a thread's state which nodes to highlight as finished, next, interrupted or failed. */
import { invalid } from "../../errors.ts";
import type { Plan, PlanNode } from "../graph/execution-plan.ts";

/**
 * The thread state to highlight, such as the result of `getState()`. Name a subgraph's nodes by their path, as in
 * `"research:search"`.
 */
export interface PictureState {
  /** Nodes that run next. */
  readonly next: readonly string[];
  readonly finished?: readonly string[];
  readonly failed?: readonly string[];
  readonly interrupted?: readonly string[];
  /** The status of individual tasks and their subgraphs. */
  readonly tasks?: readonly PictureTask[];
}

/** A task whose status is marked in a drawing. */
export interface PictureTask {
  readonly name: string;
  readonly error?: unknown;
  readonly interrupts?: readonly unknown[];
  /** The task's output, if it finished before the rest of its superstep. */
  readonly result?: unknown;
  /** The subgraph's `PictureState`. Any other value is ignored. */
  readonly state?: unknown;
}

export type Mark = "finished" | "current" | "interrupted" | "failed";

export interface Marks {
  /** Returns a node's most severe mark. A collapsed subgraph also takes the marks of its nodes. */
  of(id: string, isCollapsed: boolean): Mark | undefined;
  /** All marked nodes, including those in collapsed subgraphs. */
  readonly all: ReadonlyMap<string, Mark>;
}

const severity: Readonly<Record<Mark, number>> = { finished: 1, current: 2, interrupted: 3, failed: 4 };

/** Throws `InvalidArgument` if the state is malformed or names an unknown node. */
export function collectMarks(plan: Plan, state: PictureState | undefined): Marks {
  const all = new Map<string, Mark>();
  // Like `all`, but each mark is also propagated to the enclosing subgraph nodes.
  const collapsed = new Map<string, Mark>();
  const put = (map: Map<string, Mark>, id: string, mark: Mark): void => {
    const known = map.get(id);
    if (!known || severity[known] < severity[mark]) map.set(id, mark);
  };
  const mark = (field: string, id: string, kind: Mark): void => {
    if (!hasNode(plan, id))
      throw invalid(field, `graph "${plan.name}" has no node ${JSON.stringify(id.slice(0, 200))}`);
    put(all, id, kind);
    for (let end = id.length; end > 0; end = id.lastIndexOf(":", end - 1)) put(collapsed, id.slice(0, end), kind);
  };
  if (state !== undefined) readState(state, "state", "", mark);
  return { all, of: (id, isCollapsed) => (isCollapsed ? collapsed : all).get(id) };
}

function readState(
  state: PictureState,
  field: string,
  path: string,
  mark: (field: string, id: string, kind: Mark) => void,
): void {
  if (!isState(state)) throw invalid(field, "must be an object with `next`, a list of nodes");
  const lists = { finished: "finished", next: "current", interrupted: "interrupted", failed: "failed" } as const;
  for (const [key, kind] of Object.entries(lists)) {
    const names = state[key as keyof typeof lists] ?? [];
    if (!Array.isArray(names)) throw invalid(`${field}.${key}`, "must be a list of nodes");
    for (const name of names as unknown[]) {
      if (typeof name !== "string") throw invalid(`${field}.${key}`, "must be a list of nodes");
      mark(`${field}.${key}`, path + name, kind);
    }
  }
  const tasks: unknown = state.tasks ?? [];
  if (!Array.isArray(tasks) || !tasks.every(isTask)) throw invalid(`${field}.tasks`, "must be a list of tasks");
  for (const [at, { name, error, interrupts = [], result, state: inside }] of tasks.entries()) {
    const id = path + name;
    if (result !== undefined) mark(`${field}.tasks`, id, "finished");
    if (interrupts.length > 0) mark(`${field}.tasks`, id, "interrupted");
    if (error !== undefined) mark(`${field}.tasks`, id, "failed");
    if (isState(inside)) readState(inside, `${field}.tasks[${at}].state`, `${id}:`, mark);
  }
}

function isTask(value: unknown): value is PictureTask {
  return typeof value === "object" && value !== null && "name" in value && typeof value.name === "string";
}

function isState(value: unknown): value is PictureState {
  return typeof value === "object" && value !== null && "next" in value && Array.isArray(value.next);
}

function hasNode(plan: Plan, id: string): boolean {
  let inside: Plan | undefined = plan;
  for (const name of id.split(":")) {
    const node: PlanNode | undefined = inside?.nodes.get(name);
    if (!node) return false;
    inside = node.subgraph?.plan;
  }
  return true;
}
