/** Executes a generated program. Every result depends on the one before it, so a swapped result changes the output. */
import { isGraphInterrupt } from "../../../src/mod.ts";
import { hash } from "../../../src/util/string-hash.ts";
import type { Block, GuardStep, Step, TaskStep } from "./generate-program.ts";

type Leaf = Extract<Step, { type: "question" | "signal" | "sleep" }>;
export type Scope = Extract<Step, { body: Block; label: string }>;

/** How a program makes its calls: durably, or as plain code. */
export interface Calls {
  task(step: TaskStep, input: string): Promise<string>;
  wait(step: Leaf, input: string): unknown;
  /** Runs a block as a task, subgraph or child. */
  enter(step: Scope, input: string): Promise<string>;
  delay(ms: number): Promise<void>;
  /** Takes the promise of a callback that the program does not await. */
  forget(callback: Promise<string>, steps: Block): void;
  onResult(step: TaskStep): void;
  /** Called before a `try` block. Returns what its `finally` block calls with `done`, `paused`, `stopped` or the declined call. */
  onGuard(step: GuardStep): (exit: string) => void;
  onRace(firstLabel: string, winner: string): void;
}

export function resultOf(label: string, input: string): string {
  return `${label}:${hash(input).slice(0, 6)}`;
}

export async function interpret(block: Block, input: string, calls: Calls): Promise<string> {
  let value = input;
  for (const step of block) value = await interpretStep(step, value, calls);
  return value;
}

async function interpretStep(step: Step, input: string, calls: Calls): Promise<string> {
  const run = (block: Block) => interpret(block, input, calls);
  switch (step.type) {
    case "task": {
      const result = await calls.task(step, input);
      calls.onResult(step);
      return result;
    }
    case "question":
    case "signal":
    case "sleep":
      return `${input}/${await calls.wait(step, input)}`;
    case "io":
      await calls.delay(step.latencyMs);
      return input;
    case "map":
      return String(await Promise.all(step.tasks.map((task) => calls.task(task, input))));
    case "race":
      calls.onRace(step.tasks[0]!.label, await Promise.race(step.tasks.map((task) => calls.task(task, input))));
      return input;
    case "forgotten":
      calls.forget(run(step.steps), step.steps);
      return input;
    case "all":
      return String(await Promise.all(step.branches.map(run)));
    case "limited": {
      const limit = createLimiter(2);
      return String(await Promise.all(step.branches.map((branch) => limit(() => run(branch)))));
    }
    case "settled": {
      const settled = await Promise.allSettled(step.branches.map(run));
      // A child's refusal is an ordinary failure here.
      for (const each of settled) if (each.status === "rejected" && !declinedCall(each.reason)) throw each.reason;
      return String(settled.map((each) => (each.status === "fulfilled" ? each.value : declinedCall(each.reason))));
    }
    case "catch":
      try {
        return await run(step.body);
      } catch (thrown) {
        if (!declinedCall(thrown)) throw thrown;
        return await interpret(step.handler, `${input}/${declinedCall(thrown)}`, calls);
      }
    case "guard":
    case "loop":
      return await interpretGuard(step, input, calls);
    case "finally":
      try {
        return await run(step.body);
      } finally {
        await run(step.handler);
      }
    default:
      return await calls.enter(step, input);
  }
}

async function interpretGuard(step: GuardStep, input: string, calls: Calls): Promise<string> {
  for (let round = 0; ; round++) {
    const onExit = calls.onGuard(step);
    let exit = "done";
    try {
      return await interpret(step.bodies[round] ?? step.bodies.at(-1)!, input, calls);
    } catch (thrown) {
      exit = declinedCall(thrown) ?? (isGraphInterrupt(thrown) ? "paused" : "stopped");
      // A child's refusal is an ordinary failure here.
      if (step.type === "guard" && String((thrown as Error).message).includes("#replay-")) throw thrown;
      if (step.type === "guard") return `${input}/${exit}`;
    } finally {
      onExit(exit);
    }
  }
}

/** Subgraphs and children add their names to the message. */
function declinedCall(thrown: unknown): string | undefined {
  return /declined c\d+/.exec((thrown as Error).message)?.[0];
}

function createLimiter(size: number): <T>(job: () => Promise<T>) => Promise<T> {
  const waiting: (() => void)[] = [];
  let free = size;
  return async (job) => {
    if (free > 0) free--;
    else await new Promise<void>((resolve) => waiting.push(resolve));
    try {
      return await job();
    } finally {
      if (waiting.length > 0) waiting.shift()!();
      else free++;
    }
  };
}
