/** Generated programs that change their input, results and arguments in place have the outcome of the same code on a `ctx` that never pauses. */
import { expect, test } from "vitest";
import { MemorySaver, type NodeRunContext, workflow } from "../../../src/mod.ts";
import { encodeInput } from "../../../src/sdk/state-graph/config/validate-input.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { CrashPoint } from "../../../src/testing/crash/crashing-saver.ts";
import { ScenarioRunner } from "../../../src/testing/crash/scenario-runner.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { isLong, replayable, scaled } from "../../support/seed.ts";

interface Cart {
  readonly items: string[];
  readonly at: Date;
  readonly counts: Map<string, number>;
}

const types = [
  "change",
  "change",
  "capture",
  "pass",
  "flaky",
  "queue",
  "subgraph",
  "child",
  "sleep",
  "outage",
] as const;

/** A step uses the cart at the position `pick`, among the input and the results so far. */
interface Step {
  readonly type: (typeof types)[number];
  readonly id: string;
  readonly pick: number;
}

interface Calls {
  task(step: Step, id: string, run: (cart: Cart) => Cart, cart: Cart): Promise<Cart>;
  enter(step: Step, cart: Cart): Promise<Cart>;
  pause(step: Step): Promise<unknown>;
}

const retryPolicy = { maxAttempts: 100, initialInterval: 5, backoffFactor: 1, logWarning: false, retryOn: () => true };
const createCart = (): Cart => ({ items: [], at: new Date(0), counts: new Map() });
const inner = workflow("inner", (cart: Cart) => change(cart, "inner"));

test(
  "programs that change their data behave as on a ctx that never pauses, under crashes and retries",
  () =>
    replayable(async (random) => {
      const below = (limit: number) => Math.floor(random() * limit);
      for (let count = scaled(12, 2_000); count > 0; count--) {
        const program = Array.from({ length: 4 + below(8) }, (_, index) => {
          return { type: types[below(types.length)]!, id: `c${index}`, pick: below(100) };
        });
        const expected = await interpret(program, createCart(), {
          task: async (_step, _id, run, cart) => structuredClone(run(structuredClone(cart))),
          enter: async (_step, cart) => change(structuredClone(cart), "inner"),
          pause: async () => undefined,
        });
        const { values, writes } = await runDurably(program);
        expect(values, JSON.stringify(program)).toEqual(expected);
        const crashPoint = { at: 1 + below(writes), when: random() < 0.5 ? "before" : "after" } as const;
        expect((await runDurably(program, crashPoint)).values, JSON.stringify({ crashPoint, program })).toEqual(
          expected,
        );
      }
    }),
  isLong ? 3_600_000 : 300_000,
);

async function interpret(program: readonly Step[], input: Cart, calls: Calls): Promise<Cart[]> {
  const carts = [input];
  for (const step of program) {
    const { type, id } = step;
    const cart = carts[step.pick % carts.length]!;
    const pass = (callId: string) => calls.task(step, callId, (given) => change(given, callId), cart);
    if (type === "change") change(cart, id);
    else if (type === "sleep") await calls.pause(step);
    else if (type === "capture") carts.push(await calls.task(step, id, () => cart, cart));
    else if (type === "subgraph" || type === "child") carts.push(await calls.enter(step, cart));
    else if (type !== "queue") carts.push(await pass(id));
    else carts.push(...(await Promise.all([`${id}a`, `${id}b`].map((each) => change(cart, each) && pass(each)))));
  }
  return carts;
}

function change(cart: Cart, item: string): Cart {
  cart.items.push(item);
  cart.at.setTime(cart.at.getTime() + 1);
  cart.counts.set(item, (cart.counts.get(item) ?? 0) + 1);
  return cart;
}

/** A `flaky` task fails once and is retried by its own policy, and an `outage` by that of the workflow. Both have changed their argument by then. */
async function runDurably(program: readonly Step[], crashPoint?: CrashPoint) {
  const failed = new Set<string>();
  const callsOf = (ctx: NodeRunContext): Calls => ({
    task({ type }, id, run, cart) {
      const attempt = (given: Cart) => {
        const result = run(given);
        if ((type === "flaky" || type === "outage") && !failed.has(id) && failed.add(id)) throw new Error("outage");
        return result;
      };
      return ctx.task({ name: type, id, concurrency: 1, ...(type === "flaky" && { retryPolicy }) }, attempt, cart);
    },
    enter: ({ type, id }, cart) =>
      type === "child" ? ctx.runChild(inner, cart, { id }) : (ctx.invoke(inner, cart, { id }) as Promise<Cart>),
    pause: ({ id }) => ctx.sleep(1_000, { id }),
  });
  const { plan } = workflow({ name: "program", retryPolicy }, (cart: Cart, ctx) =>
    interpret(program, cart, callsOf(ctx)),
  );
  const [store, ports] = [new MemoryStore(), virtualPorts()];
  const runner = new ScenarioRunner({
    plan: () => plan,
    open: () => new MemorySaver({ store }),
    ports,
    crashPoint,
    settings: {},
    input: encodeInput(plan, createCart()),
    maxSteps: plan.maxSteps,
    signals: [],
    onPause: async () => true,
    answer: () => ({}),
  });
  const { values, error } = await ports.settle(runner.run());
  return { values: error?.message ?? values, writes: runner.writes };
}
