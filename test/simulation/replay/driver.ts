/** Acts as the client of a program: starts it, answers questions, sends signals, and repeats its requests after a crash. */
import { install } from "../../../adapters/node/mod.ts";
import { Command } from "../../../src/mod.ts";
import { buildGraph, type RootGraph } from "./build-graph.ts";
import { answerTo } from "./interpreter.ts";
import { Monitor, type Violation } from "./monitor.ts";
import type { Program } from "./program.ts";
import type { Outcome, Reference, Signal } from "./reference.ts";
import { type Crash, type SimulatedProcess, World } from "./world.ts";

/** Everything that varies between the durable runs of one program. */
export interface Schedule {
  /** Decides the duration of I/O and the time of signals. */
  readonly seed: number;
  /** For each pause, the index of the question to answer. One past the last answers all of them. Default: 0. */
  readonly answers: readonly number[];
  readonly crashes: readonly Crash[];
}

export interface Trial {
  /** Undefined if the program never finished. */
  readonly outcome: Outcome | undefined;
  readonly violation: Violation | undefined;
  readonly warnings: readonly string[];
  readonly writes: number;
  /** For each pause, how many values its entry in `Schedule.answers` could have had. */
  readonly choices: readonly number[];
}

interface Reply {
  readonly output?: unknown;
  readonly __interrupt__?: readonly { readonly id: string; readonly value: unknown }[];
}

const threadId = "thread";
const maxPauses = 200;

export async function runDurably(program: Program, reference: Reference, schedule: Schedule): Promise<Trial> {
  if (program.style === "ctx") Reflect.deleteProperty(globalThis, Symbol.for("agentmatic.async-context"));
  else install();
  const monitor = new Monitor(program, reference);
  const world = new World(schedule.seed, schedule.crashes, monitor);
  const trial = await drive(
    world,
    (process) => buildGraph(program, process, world, monitor),
    reference.signals,
    schedule,
  );
  return { ...trial, violation: monitor.violation };
}

export async function drive(
  world: World,
  build: (process: SimulatedProcess) => RootGraph,
  signals: readonly Signal[],
  schedule: Schedule,
): Promise<Omit<Trial, "violation">> {
  const client = new Client(world, build);
  // Signals are either all there from the start, or arrive one at a time while the program waits.
  client.scheduleSignals(signals, schedule.seed % 3 === 0 ? 0 : 700);
  const choices: number[] = [];
  const outcome = await answerUntilDone(client, schedule, choices);
  client.stop();
  return { outcome, warnings: world.warnings, writes: world.writes, choices };
}

async function answerUntilDone(client: Client, schedule: Schedule, choices: number[]): Promise<Outcome | undefined> {
  let input: unknown = {};
  for (let pause = 0; pause < maxPauses; pause++) {
    const outcome = await client.invoke(input, `run-${pause}`);
    if (outcome && isStaleAnswer(outcome)) {
      input = null;
      continue;
    }
    if (!outcome || "error" in outcome) return outcome;
    const { output, __interrupt__: interrupts } = outcome.output as Reply;
    if (!interrupts) return { output };
    // The value of a wait is an object.
    const questions = interrupts.filter(({ value }) => typeof value === "string");
    const choiceCount = questions.length > 1 ? questions.length + 1 : 1;
    choices.push(choiceCount);
    const chosen = questions[(schedule.answers[pause] ?? 0) % choiceCount];
    const answers = (chosen ? [chosen] : questions).map(({ id, value }) => [id, answerTo(value)]);
    input = new Command({ resume: Object.fromEntries(answers) });
  }
  return undefined;
}

/** A wake run may pause again before plain I/O has reached the question that the client is answering. */
function isStaleAnswer(outcome: Outcome): boolean {
  return "error" in outcome && /already answered or replaced/.test(String(outcome.error));
}

class Client {
  readonly #world: World;
  readonly #build: (process: SimulatedProcess) => RootGraph;
  /** Owns the client's timers, and never crashes. */
  readonly #own: SimulatedProcess;
  /** The signals that are due and not yet acknowledged, oldest first. */
  readonly #outbox: Signal[] = [];
  #process: SimulatedProcess;
  #graph: RootGraph;

  constructor(world: World, build: (process: SimulatedProcess) => RootGraph) {
    this.#world = world;
    this.#build = build;
    this.#own = world.startProcess();
    this.#process = world.startProcess();
    this.#graph = build(this.#process);
  }

  scheduleSignals(signals: readonly Signal[], intervalMs: number): void {
    for (const [index, signal] of signals.entries()) {
      const send = () => this.#outbox.push(signal) === 1 && void this.#sendSignals();
      if (intervalMs === 0) send();
      else this.#own.ports.timers.after((index + 1) * intervalMs, send);
    }
  }

  /** After a crash, the same run ID makes the next process take the run over. Returns undefined if the call hangs. */
  async invoke(input: unknown, runId: string): Promise<Outcome | undefined> {
    for (;;) {
      let outcome: Outcome | undefined;
      this.#graph.invoke(input, { threadId, runId }).then(
        (output) => (outcome = { output }),
        (error: unknown) => (outcome = { error }),
      );
      await this.#world.runUntil(() => outcome !== undefined || this.#process.isDead);
      if (!this.#process.isDead) return outcome;
      this.#process = this.#world.startProcess();
      this.#graph = this.#build(this.#process);
      void this.#graph.startTimers();
      void this.#sendSignals();
    }
  }

  stop(): void {
    this.#process.isDead = true;
  }

  async #sendSignals(): Promise<void> {
    const [graph, process] = [this.#graph, this.#process];
    while (this.#outbox[0] && !process.isDead) {
      const { name, payload } = this.#outbox[0];
      await graph.signal(threadId, name, payload, { idempotencyKey: payload });
      if (!process.isDead) this.#outbox.shift();
    }
  }
}
