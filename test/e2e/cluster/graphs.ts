/** The graphs of these tests: served by the worker processes, and bound to the coordinator by the test. */
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { Annotation, END, Send, START, StateGraph } from "../../../src/mod.ts";
import { type ExecutionMark, logEffect, logNodeStart } from "./support/execution-log.ts";

const trail = () =>
  Annotation<ExecutionMark[], ExecutionMark[]>({
    reducer: (all: ExecutionMark[], more: ExecutionMark[]) => [...all, ...more],
    default: () => [],
  });

interface PartArgs {
  readonly round: number;
  readonly index: number;
  readonly ms: number;
  readonly trail: ExecutionMark[];
}

/**
 * Runs rounds of three supersteps: `begin`, `width` parallel tasks of different lengths, and `join`. Each execution
 * records itself in the state, and each parallel task adds a unique number to `sum`.
 */
const relayBuilder = new StateGraph({
  rounds: Annotation<number>(),
  width: Annotation<number>(),
  /** The approximate duration of a step, in milliseconds. */
  ms: Annotation<number>(),
  round: Annotation<number>(),
  sum: Annotation<number, number>({ reducer: (a: number, b: number) => a + b, default: () => 0 }),
  trail: trail(),
})
  .addNode("begin", async (state, ctx) => {
    const { end } = logNodeStart(ctx, state.trail);
    await sleep(state.ms / 2, undefined, { signal: ctx.signal });
    ctx.stream({ begin: (state.round ?? 0) + 1 });
    return { round: (state.round ?? 0) + 1, trail: [end()] };
  })
  .addNode("part", async (args: PartArgs, ctx) => {
    const { end } = logNodeStart(ctx, args.trail);
    logEffect(ctx, `part ${args.index} of round ${args.round}`);
    await sleep(args.ms * (0.5 + args.index), undefined, { signal: ctx.signal });
    return { sum: partOf(args.round, args.index), trail: [end()] };
  })
  .addNode("join", async (state, ctx) => {
    const { end } = logNodeStart(ctx, state.trail);
    await sleep(state.ms / 2, undefined, { signal: ctx.signal });
    return { trail: [end()] };
  })
  .addEdge(START, "begin")
  .addConditionalEdges("begin", ({ round, width, ms, trail: marks }) =>
    Array.from({ length: width }, (_, index) => new Send("part", { round, index, ms, trail: marks })),
  )
  .addEdge("part", "join")
  .addConditionalEdges("join", (state) => (state.round < state.rounds ? "begin" : END));

export const relay = relayBuilder.compile({ name: "relay", maxSteps: 10_000 });

function partOf(round: number, index: number): number {
  return round * 1000 + index;
}

export interface RelayInput {
  readonly rounds: number;
  readonly width: number;
  readonly ms: number;
}

/** Resets the round counter left by the thread's previous run. */
export function relayStart(input: RelayInput): RelayInput & { round: number } {
  return { ...input, round: 0 };
}

/** Computes the expected result of a relay run. */
export function relayResult({ rounds, width }: RelayInput): { sum: number; tasks: number } {
  let sum = 0;
  for (let round = 1; round <= rounds; round++) for (let index = 0; index < width; index++) sum += partOf(round, index);
  return { sum, tasks: rounds * (width + 2) };
}

/** Three steps. The middle one ignores cancellation and blocks until the file `gate` exists. */
export const gated = new StateGraph({
  gate: Annotation<string>(),
  trail: trail(),
})
  .addNode("before", (state, ctx) => ({ trail: [logNodeStart(ctx, state.trail).end()] }))
  .addNode("long", async (state, ctx) => {
    const { end } = logNodeStart(ctx, state.trail);
    ctx.stream("waiting");
    while (!existsSync(state.gate)) await sleep(10);
    return { trail: [end()] };
  })
  .addNode("after", (state, ctx) => ({ trail: [logNodeStart(ctx, state.trail).end()] }))
  .addEdge(START, "before")
  .addEdge("before", "long")
  .addEdge("long", "after")
  .addEdge("after", END)
  .compile({ name: "gated" });

const leaked: Uint8Array[] = [];

/** Leaks the given number of megabytes. */
export const leak = new StateGraph({
  megabytes: Annotation<number>(),
  trail: trail(),
})
  .addNode("keep", (state, ctx) => {
    const { end } = logNodeStart(ctx, state.trail);
    leaked.push(new Uint8Array(state.megabytes * 2 ** 20).fill(1));
    return { trail: [end()] };
  })
  .addEdge(START, "keep")
  .addEdge("keep", END)
  .compile({ name: "leak" });

/** The first step succeeds. The second kills its process on every attempt, until the file `cure` exists. */
export const poison = new StateGraph({
  cure: Annotation<string>(),
  fine: Annotation<boolean>(),
  trail: trail(),
})
  .addNode("good", (state, ctx) => ({ fine: true, trail: [logNodeStart(ctx, state.trail).end()] }))
  .addNode("deadly", (state, ctx) => {
    const { end } = logNodeStart(ctx, state.trail);
    if (state.cure && existsSync(state.cure)) return { trail: [end()] };
    process.kill(process.pid, "SIGKILL");
    return new Promise<never>(() => {});
  })
  .addEdge(START, "good")
  .addEdge("good", "deadly")
  .addEdge("deadly", END)
  .compile({ name: "poison" });

/** Blocks the worker's event loop for `ms` milliseconds in each of the first `attempts` attempts. */
export const hog = new StateGraph({
  ms: Annotation<number>(),
  attempts: Annotation<number>(),
  /** Blocks like synchronous I/O instead of spinning, which leaves the CPU to other tests. */
  idle: Annotation<boolean>(),
  /** If set, each attempt records itself in this file and first blocks until a later attempt has started. */
  attemptsFile: Annotation<string>(),
  trail: trail(),
})
  .addNode("hold", (state, ctx) => {
    const { end } = logNodeStart(ctx, state.trail);
    if (state.attemptsFile) blockUntilLaterAttempt(state.attemptsFile, ctx.attempt);
    const endMs = ctx.attempt > state.attempts ? 0 : performance.now() + state.ms;
    if (state.idle) blockFor(endMs - performance.now());
    while (performance.now() < endMs);
    return { trail: [end()] };
  })
  .addEdge(START, "hold")
  .addEdge("hold", END)
  .compile({ name: "hog" });

function blockUntilLaterAttempt(file: string, attempt: number): void {
  appendFileSync(file, `${attempt}\n`);
  const latestAttempt = () => Math.max(...readFileSync(file, "utf8").split("\n").map(Number));
  while (latestAttempt() === attempt) blockFor(10);
}

function blockFor(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}
