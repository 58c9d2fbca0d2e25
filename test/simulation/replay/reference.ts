/** Runs a program once, without durability: tasks are function calls, and every pause ends at once. */
import { answerTo, type Host, rootScope, runBlock, unsentSignal } from "./interpreter.ts";
import { plannedMessage } from "./planned-errors.ts";
import type { Program } from "./program.ts";

export type Outcome = { readonly output: unknown } | { readonly error: unknown };

export interface Signal {
  readonly name: string;
  readonly payload: string;
}

export interface Reference {
  /** An error is given by its planned message. */
  readonly outcome: Outcome;
  /** The value of each logical call that returned. */
  readonly results: ReadonlyMap<string, unknown>;
  /** The IDs of the tasks that ran. */
  readonly tasks: ReadonlySet<string>;
  /** The signals that the program consumes, in order. */
  readonly signals: readonly Signal[];
  /** Whether two tasks, subgraphs or losers of races have the same name and arguments. */
  readonly hasEqualCalls: boolean;
}

export async function runReference(program: Program): Promise<Reference> {
  const results = new Map<string, unknown>();
  const tasks = new Set<string>();
  const signals: Signal[] = [];
  const signatures: string[] = [];
  const host: Host = {
    task({ id, step }, args, run) {
      tasks.add(id);
      signatures.push(`task ${step.name}(${args})`);
      return run();
    },
    subgraph(_call, input, run) {
      signatures.push(`subgraph(${input})`);
      return run(host);
    },
    child: ({ step }, scope) => runBlock(step.body, scope, host),
    question: ({ id }) => answerTo(id),
    async signal(_call, name) {
      // The losers of all races share a name.
      if (name === unsentSignal) return await new Promise(() => signatures.push(name));
      const payload = `signal ${signals.filter((signal) => signal.name === name).length} for ${name}`;
      signals.push({ name, payload });
      return payload;
    },
    async sleep() {},
    async io() {},
    finishTask() {},
    onResult: ({ id }, value) => void results.set(id, value),
    onCaught() {},
  };
  const outcome = await runBlock(program.body, rootScope(false), host).then(
    (output) => ({ output }),
    (thrown: unknown) => ({ error: plannedMessage(thrown) }),
  );
  return { outcome, results, tasks, signals, hasEqualCalls: new Set(signatures).size < signatures.length };
}
