/**
 * Compares a generated program under named replay with the same program as plain code. It uses only web standards, so that every
 * runtime can run it.
 */

import type { TaskContext } from "../../../src/engine/calls/task-context.ts";
import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import { findReplay } from "../../../src/engine/replay/replay.ts";
import { canSeeTicks } from "../../../src/engine/scope/ticks.ts";
import { MemorySaver, type NodeRunContext, type RetryPolicy, workflow } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { encodeInput } from "../../../src/sdk/state-graph/config/validate-input.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { CrashPoint } from "../../../src/testing/crash/crashing-saver.ts";
import { type Question, ScenarioRunner } from "../../../src/testing/crash/scenario-runner.ts";
import { type VirtualPorts, virtualPorts } from "../../../src/testing/mod.ts";
import { checkUnchangedCode } from "../../support/simulation/check-unchanged-code.ts";
import { type Block, type GuardStep, generateProgram, type Style, type TaskStep } from "./generate-program.ts";
import { type Calls, interpret, resultOf, type Scope } from "./interpret.ts";

interface Expected {
  readonly output: string;
  readonly labels: ReadonlySet<string>;
  /** The tasks that nothing awaits, with their results. */
  readonly forgotten: ReadonlyMap<string, string>;
  /** How each guard has left its `try` block. */
  readonly exits: ReadonlySet<string>;
}

export interface Coverage {
  scenarios: number;
  crashes: number;
  /** The scenarios that answered the questions in another order than the first. */
  reorderings: number;
  /** The scenarios without ids that have succeeded, and those that were refused. */
  withoutIds: number;
  refusals: number;
  reads: number;
  forgottenTasks: number;
  deployChecks: number;
  /** The `try` blocks that were entered and must see no pause, and the pauses that other blocks have caught. */
  guardedWaits: number;
  swallowedPauses: number;
}

export function emptyCoverage(): Coverage {
  const counts = { scenarios: 0, crashes: 0, reorderings: 0, withoutIds: 0, refusals: 0 };
  return { ...counts, reads: 0, forgottenTasks: 0, deployChecks: 0, guardedWaits: 0, swallowedPauses: 0 };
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
  const style: Style = { hasIds: random() < 0.4, hasPlainIo: random() < 0.5, hasTicks: canSeeTicks };
  const program = generateProgram(random, style);
  const expected = await runPlainly(program);
  const check = (choose: (count: number) => number, crashPoint?: CrashPoint) => {
    coverage.scenarios++;
    const scenario = new Scenario(program, style, virtualPorts({ seed: Math.floor(random() * 2 ** 30) }), coverage);
    return scenario.check(expected, choose, crashPoint).catch((thrown: Error) => {
      const context = JSON.stringify({ crashPoint, style, program });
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
  const results = new Map<string, string>();
  const callbacks: Promise<string>[] = [];
  const forgotten: TaskStep[] = [];
  const exits = new Set<string>();
  const calls: Calls = {
    async task({ label, failure }, input) {
      labels.add(label);
      if (failure === "declined") throw new Error(`declined ${label}`);
      return results.set(label, resultOf(label, input)).get(label)!;
    },
    forget(callback, steps) {
      callbacks.push(callback);
      forgotten.push(...steps.filter((step) => step.type === "task"));
    },
    wait: ({ type, label }, input) => ({ question: resultOf(label, input), signal: label, sleep: undefined })[type],
    enter: ({ body }, input) => interpret(body, input, calls),
    delay: async () => undefined,
    onResult: () => undefined,
    onGuard: (step) => (exit) => exits.add(`${step.label}: ${exit}`),
    onRace: () => undefined,
  };
  const output = await interpret(program, "start", calls);
  await Promise.all(callbacks);
  return { output, labels, exits, forgotten: new Map(forgotten.map(({ label }) => [label, results.get(label)!])) };
}

class Scenario {
  readonly #program: Block;
  readonly #text: string;
  readonly #ports: VirtualPorts;
  readonly #style: Style;
  readonly #coverage: Coverage;
  #crashPoint: CrashPoint | undefined;
  readonly #problems: string[] = [];
  readonly #runs: Map<
    string,
    { readonly step: TaskStep; readonly key: string; readonly isInChild: boolean; count: number }
  > = new Map();
  /** The tasks whose results the program has seen. */
  readonly #finished: Set<string> = new Set();
  /** What each task that has ended has returned. */
  readonly #results: Map<string, string> = new Map();
  readonly #attempts: Map<string, { readonly attempt: number; readonly atMs: number }> = new Map();
  readonly #answered: Set<string> = new Set();
  readonly #exits: Set<string> = new Set();
  readonly #winners: Map<string, string> = new Map();
  readonly #inner: ReturnType<typeof workflow<{ body: Block; input: string; isInChild: boolean }, string>>;

  constructor(program: Block, style: Style, ports: VirtualPorts, coverage: Coverage) {
    this.#program = program;
    this.#text = JSON.stringify(program);
    this.#style = style;
    this.#ports = ports;
    this.#coverage = coverage;
    this.#inner = workflow("inner", ({ body, input, isInChild }, ctx) => this.#run(body, input, ctx, isInChild));
  }

  /** Returns the number of writes. */
  async check(expected: Expected, choose: (count: number) => number, crashPoint?: CrashPoint): Promise<number> {
    const plan = this.#compile();
    const store = new MemoryStore();
    const { random, timers } = this.#ports;
    this.#crashPoint = crashPoint;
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
      onPause: async () => {
        if (random.next() < 0.3) await this.#checkDeploy(store);
        return true;
      },
      answer: (questions) => this.#answer(questions[choose(questions.length)]!),
    });
    const checked = sleep(timers, random.next() * 150).then(() => this.#checkDeploy(store));
    const [{ status, error, values }] = await this.#ports.settle(Promise.all([runner.run(), checked]));
    // One branch may get the result of another before such a refusal.
    if (this.#mayBeRefused && /#replay-(needs-id|calls-swapped|arguments-changed)/.test(error?.message ?? "")) {
      this.#coverage.refusals++;
      return runner.writes;
    }
    if (!this.#style.hasIds) this.#coverage.withoutIds++;
    if (values !== expected.output)
      this.#problems.push(`${status} with ${error?.message ?? values}, not ${expected.output}`);
    if (runner.repeatedTask) this.#problems.push(`${runner.repeatedTask} ran again`);
    this.#checkEffects(expected);
    this.#checkExits(expected);
    this.#checkWarnings();
    if (this.#problems.length > 0) throw new Error(this.#problems.join("\n"));
    return runner.writes;
  }

  get #mayBeRefused(): boolean {
    return !this.#style.hasIds && (this.#style.hasPlainIo || !this.#style.hasTicks);
  }

  #compile(): Plan {
    const run = (input: string, ctx: NodeRunContext) => this.#run(this.#program, input, ctx, false);
    return workflow({ name: "program", retryPolicy }, run).plan;
  }

  /** Runs `agentmatic check` on a copy of the code, whose plain code counts nothing here. */
  async #checkDeploy(store: MemoryStore): Promise<void> {
    // Without ticks, a replay does not wait for a branch in plain I/O before it pauses.
    if (this.#mayBeRefused || (this.#style.hasPlainIo && !this.#style.hasTicks)) return;
    const copy = new Scenario(this.#program, this.#style, this.#ports, emptyCoverage());
    const plans = [copy.#compile(), copy.#inner.plan];
    this.#problems.push(...(await checkUnchangedCode(plans, new MemorySaver({ store }), this.#ports)));
    this.#coverage.deployChecks++;
  }

  #checkEffects({ labels, forgotten }: Expected): void {
    this.#coverage.forgottenTasks += forgotten.size;
    for (const [label, result] of forgotten)
      if (this.#results.get(label) !== result) this.#problems.push(`the forgotten ${label} did not return ${result}`);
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

  #checkExits({ exits }: Expected): void {
    for (const exit of new Set([...exits, ...this.#exits]))
      if (exits.has(exit) !== this.#exits.has(exit)) this.#problems.push(`only one of the runs left the guard ${exit}`);
  }

  #onGuard({ label, isDropped }: GuardStep, ctx: NodeRunContext): (exit: string) => void {
    // A function that goes on after a thrown pause or a crash has left the path of plain code.
    if (findReplay((ctx as unknown as TaskContext).taskAttempt.caller)?.isClosed) return () => undefined;
    if (isDropped) this.#coverage.guardedWaits++;
    return (exit) => {
      if (exit === "paused" && !isDropped) this.#coverage.swallowedPauses++;
      else if (exit !== "stopped") this.#exits.add(`${label}: ${exit}`);
    };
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
        const run = (argument: string) => this.#runTask(step, argument, ctx, isInChild);
        const call = (body: typeof run) =>
          this.#style.hasIds ? ctx.task(options, body, given) : ctx.task(options, () => body(given));
        if (!step.reads) return call(run);
        const read = `${Date.now()} ${Math.random()} ${crypto.randomUUID()}`;
        return call(async (argument) => `${await run(argument)}=${read}`).then((stored) => {
          const [result, first] = stored.split("=");
          if (first !== read) this.#problems.push(`${step.label} read ${first}, and then ${read}`);
          this.#coverage.reads++;
          return result!;
        });
      },
      forget: () => undefined,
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
      onGuard: (step) => this.#onGuard(step, ctx),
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
    this.#results.set(label, resultOf(label, input));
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
