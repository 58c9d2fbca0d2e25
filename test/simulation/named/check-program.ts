/**
 * Compares a generated program under named replay with the same program as plain code. It uses only web standards, so that every
 * runtime can run it.
 */

import { MemorySaver, type NodeRunContext, type RetryPolicy, workflow } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { encodeInput } from "../../../src/sdk/state-graph/config/validate-input.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { CrashPoint } from "../../../src/testing/crash/crashing-saver.ts";
import { type Question, ScenarioRunner } from "../../../src/testing/crash/scenario-runner.ts";
import { type VirtualPorts, virtualPorts } from "../../../src/testing/mod.ts";
import { type Block, generateProgram, type TaskStep } from "./generate-program.ts";
import { type Calls, interpret, resultOf, type Scope } from "./interpret.ts";

interface Expected {
  readonly output: string;
  readonly labels: ReadonlySet<string>;
}

export interface Coverage {
  scenarios: number;
  crashes: number;
  /** The scenarios that answered the questions in another order than the first. */
  reorderings: number;
}

const retryPolicy = { maxAttempts: 100, initialInterval: 5, backoffFactor: 1, logWarning: false, retryOn: isOutage };
const retryDelayMs = 1_000;
const storedRetry = { ...retryPolicy, maxAttempts: 3, initialInterval: retryDelayMs, jitter: false };
const policies: Partial<Record<string, RetryPolicy>> = {
  "own-retry": retryPolicy,
  "paused-retry": { ...storedRetry, pause: true },
  "delayed-retry": storedRetry,
};
/** Covers every order of up to four open questions. */
const maxAnswerOrders = 24;

/** Checks every order of answers, and crashes at `crashCount` writes. Throws if the outcome differs from that of plain code. */
export async function checkProgram(random: () => number, crashCount: number, coverage: Coverage): Promise<void> {
  const program = generateProgram(random);
  const expected = await runPlainly(program);
  const check = (choose: (count: number) => number, crashPoint?: CrashPoint) => {
    coverage.scenarios++;
    const scenario = new Scenario(program, Math.floor(random() * 2 ** 30), crashPoint);
    return scenario.check(expected, choose).catch((thrown: Error) => {
      const context = JSON.stringify({ crashPoint, program });
      throw new Error(`${thrown.message}\n${context}`, { cause: thrown });
    });
  };
  let writeCount = 0;
  // Each entry lists the choices that lead to an order which has not been tried yet.
  const orders: number[][] = [[]];
  for (const order of orders) {
    const taken: number[] = [];
    writeCount = await check((count) => {
      const isNew = taken.length >= order.length;
      for (let other = 1; isNew && other < count && orders.length < maxAnswerOrders; other++)
        orders.push([...taken, other]);
      taken.push(Math.min(order[taken.length] ?? 0, count - 1));
      return taken.at(-1)!;
    });
  }
  coverage.reorderings += orders.length - 1;
  for (let crashes = 0; crashes < crashCount; crashes++, coverage.crashes++) {
    const crashPoint = {
      at: 1 + Math.floor(random() * writeCount),
      when: random() < 0.5 ? "before" : "after",
    } as const;
    await check((count) => Math.floor(random() * count), crashPoint);
  }
}

async function runPlainly(program: Block): Promise<Expected> {
  const labels = new Set<string>();
  const calls: Calls = {
    async task({ label, failure }, input) {
      labels.add(label);
      if (failure === "declined") throw new Error(`declined ${label}`);
      return resultOf(label, input);
    },
    wait: ({ type, label }, input) => ({ question: resultOf(label, input), signal: label, sleep: undefined })[type],
    enter: ({ body }, input) => interpret(body, input, calls),
    delay: async () => undefined,
    onResult: () => undefined,
    onRace: () => undefined,
  };
  return { output: await interpret(program, "start", calls), labels };
}

class Scenario {
  readonly #program: Block;
  readonly #text: string;
  readonly #ports: VirtualPorts;
  readonly #crashPoint: CrashPoint | undefined;
  readonly #problems: string[] = [];
  readonly #runs: Map<
    string,
    { readonly step: TaskStep; readonly key: string; readonly isInChild: boolean; count: number }
  > = new Map();
  /** The tasks whose results the program has seen. */
  readonly #finished: Set<string> = new Set();
  readonly #attempts: Map<string, { readonly attempt: number; readonly atMs: number }> = new Map();
  readonly #answered: Set<string> = new Set();
  readonly #winners: Map<string, string> = new Map();
  readonly #inner: ReturnType<typeof workflow<{ body: Block; input: string; isInChild: boolean }, string>>;

  constructor(program: Block, seed: number, crashPoint: CrashPoint | undefined) {
    this.#program = program;
    this.#text = JSON.stringify(program);
    this.#ports = virtualPorts({ seed });
    this.#crashPoint = crashPoint;
    this.#inner = workflow("inner", ({ body, input, isInChild }, ctx) => this.#run(body, input, ctx, isInChild));
  }

  /** Returns the number of writes. */
  async check(expected: Expected, choose: (count: number) => number): Promise<number> {
    const { plan } = workflow({ name: "program", retryPolicy }, (input: string, ctx) =>
      this.#run(this.#program, input, ctx, false),
    );
    const store = new MemoryStore();
    const signals = [...this.#text.matchAll(/"signal","label":"(c\d+)"/g)].map(([, name]) => name!);
    const runner = new ScenarioRunner({
      plan: () => plan,
      open: () => new MemorySaver({ store }),
      ports: this.#ports,
      crashPoint: this.#crashPoint,
      settings: {},
      input: encodeInput(plan, "start"),
      maxSteps: plan.maxSteps,
      signals: signals.map((name) => ({ name, payload: name })),

      answer: (questions) => this.#answer(questions[choose(questions.length)]!),
    });
    const { status, error, values } = await this.#ports.settle(runner.run());
    if (values !== expected.output)
      this.#problems.push(`${status} with ${error?.message ?? values}, not ${expected.output}`);
    if (runner.repeatedTask) this.#problems.push(`${runner.repeatedTask} ran again`);
    this.#checkEffects(expected);
    this.#checkWarnings();
    if (this.#problems.length > 0) throw new Error(this.#problems.join("\n"));
    return runner.writes;
  }

  #checkEffects({ labels }: Expected): void {
    for (const label of [...labels, ...this.#runs.keys()])
      if (labels.has(label) !== this.#runs.has(label)) this.#problems.push(`only one of the runs called ${label}`);
    const keys = new Set([...this.#runs.values()].map(({ key }) => key));
    if (keys.size < this.#runs.size) this.#problems.push("two tasks share an idempotency key");
    for (const { step, isInChild, count } of this.#runs.values()) {
      // An outage elsewhere retries a failure that no call has followed, and cancels the running tasks of a failed child's children.
      const mayRepeat =
        this.#crashPoint || ((step.failure === "declined" || isInChild) && this.#text.includes("outage"));
      const wanted = hasStoredRetries(step) ? 3 : step.failure && step.failure !== "declined" ? 2 : 1;
      if (count !== wanted && !mayRepeat) this.#problems.push(`${step.label} ran ${count} times`);
    }
  }

  #checkWarnings(): void {
    for (const { level, message, fields } of this.#ports.lines) {
      // A pause can cut off a branch in plain I/O before it has reached its stored calls.
      const isCutOff = /cut-off|call-skipped|answer-unused/.test(String(fields?.reason)) && this.#text.includes('"io"');
      if (level === "warn" && fields?.reason && !isCutOff) this.#problems.push(`warned: ${message}`);
    }
  }

  #answer({ id, value }: Question): Record<string, string> {
    const { label, input } = value as { label: string; input: string };
    if (this.#answered.has(label)) this.#problems.push(`${label} was asked again`);
    this.#answered.add(label);
    return { [id]: resultOf(label, input) };
  }

  #run(block: Block, input: string, ctx: NodeRunContext, isInChild: boolean): Promise<string> {
    const delay = (ms: number) => sleep(this.#ports.timers, ms);
    return interpret(block, input, {
      task: (step, given) => {
        const policy = policies[step.failure ?? ""];
        const options = {
          name: step.name,
          ...idOf(step),
          ...(policy && { retryPolicy: policy }),
          ...(step.concurrency && { concurrency: step.concurrency }),
        };
        return ctx.task(options, (argument: string) => this.#runTask(step, argument, ctx, isInChild), given);
      },
      wait: (step, given) => {
        if (step.type === "question") return ctx.interrupt({ label: step.label, input: given }, idOf(step));
        // Only the shorter sleep can stay in memory.
        if (step.type === "sleep") return ctx.sleep(/[02468]$/.test(step.label) ? 20 : 1_000, idOf(step));
        // The scenario sends signals only to the parent's thread.
        return isInChild ? step.label : ctx.waitForSignal(step.label, idOf(step));
      },
      enter: (step, given) => this.#enter(step, given, ctx, isInChild),
      // Plain I/O takes another time in each replay.
      delay: (ms) => delay(Math.floor(ms * 2 * this.#ports.random.next())),
      onResult: ({ label }) => this.#finished.add(label),
      onRace: (label, winner) => {
        if ((this.#winners.get(label) ?? winner) !== winner)
          this.#problems.push(`the race of ${label} changed its winner`);
        this.#winners.set(label, winner);
      },
    });
  }

  async #enter(step: Scope, input: string, ctx: NodeRunContext, isInChild: boolean): Promise<string> {
    const { type, body } = step;
    if (type === "nested")
      return await ctx.task({ name: "outer", ...idOf(step) }, () => this.#run(body, input, ctx, isInChild));
    if (type === "subgraph") return (await ctx.invoke(this.#inner, { body, input, isInChild }, idOf(step))) as string;
    if (type === "child") return await ctx.runChild(this.#inner, { body, input, isInChild: true }, idOf(step));
    return await ctx.waitForChild(await ctx.startChild(this.#inner, { body, input, isInChild: true }, idOf(step)));
  }

  async #runTask(step: TaskStep, input: string, ctx: NodeRunContext, isInChild: boolean): Promise<string> {
    const { idempotencyKey: key, retryAttempt } = ctx;
    const { label, failure, latencyMs } = step;
    const run = this.#runs.get(label) ?? { step, key, isInChild, count: 0 };
    this.#runs.set(label, run);
    const count = ++run.count;
    if (run.key !== key) this.#problems.push(`the key of ${label} changed`);
    if (this.#finished.has(label)) this.#problems.push(`${label} ran again after its result was delivered`);
    if (hasStoredRetries(step)) this.#checkAttempt(step, retryAttempt);
    await sleep(this.#ports.timers, latencyMs);
    if (failure === "declined") throw new Error(`declined ${label}`);
    if (hasStoredRetries(step) ? retryAttempt < 3 : failure && count === 1) throw new Error(`outage ${label}`);
    return resultOf(label, input);
  }

  /** A crash may repeat the attempt that it cuts off, but must neither start the count again nor shorten a delay. */
  #checkAttempt({ label, failure }: TaskStep, attempt: number): void {
    const atMs = this.#ports.clock.wallMs();
    const last = this.#attempts.get(label) ?? { attempt: 0, atMs: 0 };
    // The runner ends a pause without advancing the clock.
    const isNext = attempt === last.attempt + 1 && (failure === "paused-retry" || atMs - last.atMs >= retryDelayMs);
    if (!isNext && attempt !== last.attempt)
      this.#problems.push(`attempt ${attempt} of ${label} came ${atMs - last.atMs} ms after attempt ${last.attempt}`);
    this.#attempts.set(label, { attempt, atMs });
  }
}

function hasStoredRetries({ failure }: TaskStep): boolean {
  return failure === "paused-retry" || failure === "delayed-retry";
}

function idOf({ id }: { readonly id: string | undefined }): { id?: string } {
  return id === undefined ? {} : { id };
}

function isOutage(error: unknown): boolean {
  return (error as Error).message.includes("outage");
}
