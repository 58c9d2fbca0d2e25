// Performs one action on a graph of either library, and records what a user can observe.
import { type Compiled, executions, type Library, nameOf } from "./build-graph.ts";

export interface Observation {
  readonly action: string;
  /** `ended`, `interrupted`, `limit`, `invalid`, `failed` (a node threw), or a description of an unexpected error. */
  readonly outcome: string;
  /** One entry per node execution, including those in subgraphs. */
  readonly ran: readonly string[];
  /** The sorted node updates of each superstep. */
  readonly steps: readonly (readonly string[])[];
  /** The streamed states, without consecutive duplicates. */
  readonly streamed: readonly string[];
  /** False if `getState` threw, in which case the other fields come from the history. */
  readonly readable: boolean;
  /** The values from `getState`. */
  readonly values: unknown;
  /** The values of the latest checkpoint in the history. */
  readonly committed: unknown;
  readonly next: readonly string[];
  /** The tasks of the current superstep, including finished ones. */
  readonly tasks: readonly string[];
  /** The writes of the finished tasks. */
  readonly results: readonly string[];
  readonly interrupts: readonly string[];
  readonly checkpoints: number;
  /** The scheduled nodes of each checkpoint, newest first. */
  readonly history: readonly string[];
}

/** A resolved action that either library can perform. */
export type Step =
  | { readonly kind: "input"; readonly item: string }
  | { readonly kind: "resume"; readonly interruptValue: string; readonly single: boolean }
  | { readonly kind: "continue" }
  | { readonly kind: "update"; readonly as: number }
  | { readonly kind: "fork"; readonly back: number };

export interface Side {
  readonly library: Library;
  readonly graph: Compiled;
}

export interface View {
  readonly values: unknown;
  readonly committed: unknown;
  readonly next: readonly string[];
  readonly tasks: readonly TaskView[];
  readonly readable: boolean;
}

export interface TaskView {
  readonly id: string;
  readonly name: string;
  readonly result?: Readonly<Record<string, unknown>>;
  readonly interrupts: readonly { readonly id: string; readonly value: unknown }[];
  readonly error?: { readonly name?: string };
}

interface Snapshot extends Omit<View, "readable" | "committed"> {
  readonly config: object;
  readonly metadata: { readonly source: string };
}

const thread = { configurable: { thread_id: "t" } };
export const stepLimit = 12;

export async function runAction(side: Side, step: Step): Promise<Observation> {
  const { library, graph } = side;
  if (step.kind === "update") {
    const as = nameOf(step.as);
    const update = graph.updateState(thread, { log: [`edit as ${as}`], sum: 100 }, as);
    const outcome = await update.then(() => "ended", outcomeOf);
    return await observe(side, { action: `update as ${as}`, outcome, steps: [], streamed: [] });
  }
  let config: object = thread;
  let input: unknown = null;
  if (step.kind === "input") input = { log: [step.item], sum: 1 };
  else if (step.kind === "fork") config = (await checkpointsOf(side))[step.back]?.config ?? thread;
  else if (step.kind === "resume") {
    const resumeValue = `<${step.interruptValue}>`;
    const { tasks } = await viewOf(side);
    const target = tasks.flatMap(({ interrupts }) => interrupts).find(({ value }) => value === step.interruptValue);
    input = new library.Command({ resume: step.single || !target ? resumeValue : { [target.id]: resumeValue } });
  }
  const start = (await viewOf(side)).committed;
  const stream = graph.stream(input, {
    ...config,
    recursionLimit: library.limit(stepLimit, step.kind),
    streamMode: ["values", "updates", "checkpoints"],
    durability: "sync",
  });
  return await observe(side, { action: step.kind, ...(await consumeStream(stream, start)) });
}

async function consumeStream(
  stream: unknown,
  start: unknown,
): Promise<Pick<Observation, "outcome" | "steps" | "streamed">> {
  const steps: string[][] = [];
  const streamed: string[] = [];
  let step: string[] = [];
  let outcome = "ended";
  const end = () => {
    if (step.length > 0) steps.push(step.sort());
    step = [];
  };
  // Repeated states are dropped, because only one library emits the state on resume and skips supersteps without
  // writes.
  let before = textOf(start);
  try {
    for await (const [mode, data] of (await stream) as AsyncIterable<[string, Record<string, unknown>]>) {
      if ("__interrupt__" in data) {
        outcome = "interrupted";
        // A breakpoint follows a completed superstep, whereas a dynamic interrupt leaves it unfinished.
        if ((data.__interrupt__ as unknown[]).length === 0) end();
        step = [];
      } else if (mode === "updates") {
        for (const [node, update] of Object.entries(data))
          if (node !== "__metadata__") step.push(`${node.replace("__error_handler__", "")} ${textOf(update ?? {})}`);
      } else if (mode === "checkpoints") end();
      else {
        const text = textOf(data);
        if (text !== before) streamed.push(text);
        before = text;
      }
    }
  } catch (thrown) {
    // The partial superstep is dropped, because one library streams its updates now and the other on resume.
    outcome = outcomeOf(thrown);
  }
  // Only one library streams the last superstep before the limit. Its effect on the state is still compared.
  return { outcome, steps: outcome === "limit" ? steps.slice(0, stepLimit - 1) : steps, streamed };
}

export async function observe(
  side: Side,
  result: Pick<Observation, "action" | "outcome" | "steps" | "streamed">,
): Promise<Observation> {
  const { values, committed, next, tasks, readable } = await viewOf(side);
  // A stream that hits the limit may omit its last state.
  const last = result.outcome === "limit" && result.streamed.at(-1) === textOf(committed);
  const checkpoints = await checkpointsOf(side);
  return {
    ...result,
    ran: executions.get(side.graph)!.splice(0).sort(),
    streamed: last ? result.streamed.slice(0, -1) : result.streamed,
    readable,
    values: sorted(values),
    committed: sorted(committed),
    next: [...next].sort(),
    tasks: tasks.map(({ name }) => name).sort(),
    results: tasks.flatMap(resultOf).sort(),
    interrupts: interruptsOf(tasks).sort(),
    checkpoints: checkpoints.length,
    history: checkpoints.map((snapshot) => [...snapshot.next].sort().join()),
  };
}

export function interruptsOf(tasks: readonly TaskView[]): string[] {
  const unique = new Map(tasks.flatMap(({ interrupts }) => interrupts).map(({ id, value }) => [id, String(value)]));
  return [...unique.values()];
}

/** Ignores empty results, which only one library reports. */
function resultOf({ name, result = {} }: TaskView): string[] {
  return Object.keys(result).length === 0 ? [] : [`${name} ${textOf(result)}`];
}

function sorted(values: unknown): unknown {
  return Object.fromEntries(Object.entries(values as object).sort());
}

export async function viewOf({ graph }: Side): Promise<View> {
  const head = (await historyOf(graph, 1))[0];
  if (!head) return { values: {}, committed: {}, next: [], tasks: [], readable: true };
  const committed = head.values;
  try {
    const { values, next, tasks } = (await graph.getState(thread)) as Snapshot;
    return { values, committed, next, tasks, readable: true };
  } catch {
    return { ...head, committed, readable: false };
  }
}

/** Returns the checkpoints that both libraries have, newest first. */
export async function checkpointsOf({ library, graph }: Side): Promise<Snapshot[]> {
  const all = await historyOf(graph);
  return all.filter(({ metadata }) => !library.isExtra(metadata.source));
}

async function historyOf(graph: Compiled, limit?: number): Promise<Snapshot[]> {
  const all: Snapshot[] = [];
  for await (const snapshot of graph.getStateHistory(thread, limit === undefined ? {} : { limit }))
    all.push(snapshot as Snapshot);
  return all;
}

function textOf(update: unknown): string {
  return JSON.stringify(Object.entries(update as object).sort());
}

function outcomeOf(thrown: unknown): string {
  const errors = (thrown as { errors?: unknown[] }).errors;
  if (errors?.[0] !== undefined) return outcomeOf(errors[0]);
  const { name, code, message } = thrown as { name?: string; code?: string; message?: string };
  if (name === "GraphRecursionError" || code === "StepLimit") return "limit";
  if (name === "InvalidUpdateError" || code === "InvalidGraph") return "invalid";
  return /n\d[^ "]* fails/.test(String(message)) ? "failed" : `threw ${name} ${code ?? ""} ${message}`;
}

export function deepEquals(a: unknown, b: unknown): boolean {
  return JSON.stringify(a) === JSON.stringify(b);
}
