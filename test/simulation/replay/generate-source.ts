/**
 * Generates the source of a program in the many ways that JavaScript can spell one control flow. The engine observes promises and
 * stack traces, which look the same for every program that `interpreter.ts` runs.
 */
import { generator } from "../../support/seed.ts";

export interface Source {
  /** An expression that uses `ctx`, `work`, `graph`, `child` and `limiter`, and gives a promise. */
  readonly text: string;
  /** Whether a concurrent branch asks a question. */
  readonly asksInBranch: boolean;
  readonly hasEqualCalls: boolean;
}

const functions: readonly ((body: string) => string)[] = [
  (body) => `() => ${body}`,
  (body) => `async () => ${body}`,
  (body) => `async () => await ${body}`,
];

const wrappers: readonly ((inner: string) => string)[] = [
  (inner) => `${inner}.then((value) => value)`,
  (inner) => `${inner}.finally(() => {})`,
  (inner) => `${inner}.catch((error) => { throw error; })`,
  (inner) => `Promise.resolve().then(() => ${inner})`,
  (inner) => `Promise.race([${inner}, new Promise(() => {})])`,
  (inner) => `new Promise((resolve) => resolve(${inner}))`,
  (inner) => `new Promise((resolve, reject) => ${inner}.then(resolve, reject))`,
  (inner) => `Promise.resolve({ then: (resolve, reject) => ${inner}.then(resolve, reject) })`,
  (inner) => `(async () => { const once = ${inner}; await once; return once; })()`,
  (inner) => `(async () => { for (let i = 0; i < 9; i++) await null; return ${inner}; })()`,
];

const sequences: readonly ((a: string, b: string) => string)[] = [
  (a, b) => `(async () => [await ${a}, await ${b}])()`,
  (a, b) => `${a}.then((a) => ${b}.then((b) => [a, b]))`,
  (a, b) => `Array.fromAsync((async function* () { yield ${a}; yield ${b}; })())`,
  (a, b) => `[() => ${a}, () => ${b}].reduce(async (all, next) => [...(await all), await next()], [])`,
];

const branches: readonly ((a: string, b: string) => string)[] = [
  (a, b) => `Promise.all([${a}, ${b}])`,
  (a, b) => `Promise.all([() => ${a}, () => ${b}].map(async (start) => await start()))`,
  (a, b) => `Promise.all([() => ${a}, () => ${b}].map(limiter()))`,
  (a, b) => `(async () => { const [a, b] = [${a}, ${b}]; a.catch(() => {}); return [await b, await a]; })()`,
  (a, b) => `(async () => { const both = [${a}, ${b}]; await Promise.race(both); return Promise.all(both); })()`,
];

export function generateSource(seed: number): Source {
  const random = generator(seed);
  const pick = <T>(options: readonly T[]) => options[Math.floor(random() * options.length)]!;
  const hasEqualCalls = random() < 0.5;
  let asksInBranch = false;
  let sites = 0;

  function expression(depth: number, isInBranch: boolean): string {
    const site = `"s${sites++}"`;
    const task = (body: string) => `ctx.task("t", ${pick(functions)(body)}${hasEqualCalls ? "" : `, ${site}`})`;
    const inner = (isBranch = isInBranch) => expression(depth - 1, isBranch);
    const ask = (text: string) => {
      asksInBranch ||= isInBranch;
      return text;
    };
    const leaves = [
      () => task(`work(${site})`),
      () => task(`work(${site})`),
      () => ask(task(`ctx.interrupt(${site})`)),
      () => ask(`(async () => ctx.interrupt(${site}))()`),
      () => `ctx.sleep(${sites * 10}).then(() => "slept")`,
      () => `ctx.runChild(child, ${site})`,
      () =>
        `${task(`Promise.reject(new TypeError(${site}))`)}.catch((error) => error instanceof TypeError ? error.message : Promise.reject(error))`,
    ];
    const composites = [
      () => task(inner()),
      () => `ctx.invoke(graph((_, ctx) => ${inner()}), ${site})`,
      () => pick(wrappers)(inner()),
      () => pick(sequences)(inner(), inner()),
      () => pick(sequences)(inner(), inner()),
      () => pick(branches)(inner(true), inner(true)),
      () => pick(branches)(inner(true), inner(true)),
    ];
    return pick(depth === 0 || random() < 0.15 ? leaves : composites)();
  }

  // The last question replays everything before it.
  const text = `${expression(pick([2, 3, 4]), false)}.then((value) => [value, ctx.interrupt("end")])`;
  return { text, asksInBranch, hasEqualCalls };
}
