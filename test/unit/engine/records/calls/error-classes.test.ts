import { execFileSync } from "node:child_process";
import { inherits } from "node:util";
import { APICallError, RetryError } from "ai";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { z as z3 } from "zod/v3";
import { retryable } from "../../../../../src/engine/policy/retry.ts";
import { AgentmaticError } from "../../../../../src/errors.ts";
import { restoreError } from "../../../../../src/run/errors/copy/restore-error.ts";
import { storeError } from "../../../../../src/run/errors/copy/store-error.ts";
import { type Program, TestThread } from "../../replay/test-thread.ts";

// biome-ignore lint/suspicious/noExplicitAny: each row reads the members of another class
type Caught = any;

class PaymentError extends Error {}
class Declined extends PaymentError {
  readonly #code = 51;
  get isFinal(): boolean {
    return this.#code === 51;
  }
}
class Expired extends PaymentError {}
class BadAmount extends RangeError {}
class BatchFailed extends AggregateError {}
class OverBudget extends AgentmaticError {}

/** Returns what `read` finds in a task's error in the first execution and in a replay. */
async function readCaught(error: unknown, read: (error: Caught) => unknown) {
  const [thread, seen] = [new TestThread(), [] as unknown[]];
  const program: Program = async (ctx) => {
    const fail = () => ctx.task("inner", () => Promise.reject(error));
    seen.push(await ctx.task("outer", fail).catch(read));
    ctx.interrupt("ok?");
  };
  await thread.run(program);
  await thread.answer(program);
  return { seen, warnings: thread.warnings };
}

const callError = new APICallError({ message: "no", url: "/", requestBodyValues: {}, statusCode: 429 });
const otherLibrary = { Declined: class Declined extends class ShopError extends Error {} {} };

test.each<[string, unknown, (error: Caught) => boolean]>([
  ["its class", new Declined(), (error) => error instanceof Declined && error.constructor.name === "Declined"],
  ["its base classes", new Declined(), (error) => error instanceof PaymentError && error instanceof Error],
  ["no other class", new Declined(), (error) => !(error instanceof Expired || error instanceof TypeError)],
  ["no subclass", new PaymentError(), (error) => !(error instanceof Declined)],
  ["no namesake with other bases", new Declined(), (error) => !(error instanceof otherLibrary.Declined)],
  ["its getters", new Declined(), (error) => error.isFinal],
  ["a built-in base", new BadAmount(), (error) => error instanceof BadAmount && error instanceof RangeError],
  ["its cause's class", new Error("no", { cause: new Declined() }), ({ cause }) => cause instanceof Declined],
  [
    "the classes of its errors",
    new BatchFailed([new Expired()]),
    (error) => error instanceof BatchFailed && error.errors[0] instanceof Expired,
  ],
  [
    "DOMException",
    new DOMException("late", "TimeoutError"),
    (error) => error instanceof DOMException && error.name === "TimeoutError" && error.code === 23,
  ],
  [
    "a subclass of AgentmaticError",
    new OverBudget("NotFound", "no"),
    (error) => error instanceof OverBudget && AgentmaticError.is(error, "NotFound"),
  ],
  [
    "the AI SDK's classes",
    new RetryError({ message: "no", reason: "maxRetriesExceeded", errors: [callError] }),
    (error) =>
      RetryError.isInstance(error) && !APICallError.isInstance(error) && APICallError.isInstance(error.lastError),
  ],
  [
    "Zod 4's class and issues",
    z.object({ id: z.number() }).safeParse({}).error,
    (error) =>
      error instanceof z.ZodError && z.flattenError(error as z.ZodError<{ id: 1 }>).fieldErrors.id!.length === 1,
  ],
  [
    "Zod 3's class and issues",
    z3.enum(["a"]).safeParse("b").error,
    (error) => error instanceof z3.ZodError && String((error as Caught).errors[0].options) === "a",
  ],
])("a caught error has %s, also in a replay", async (_, error, read) => {
  expect(await readCaught(error, read)).toEqual({ seen: [true, true], warnings: [] });
});

test("a constructor function never matches, which warns", async () => {
  function OldError() {}
  inherits(OldError, Error);
  expect(await readCaught(Object.create(OldError.prototype), (error) => error instanceof OldError)).toEqual({
    seen: [false, false],
    warnings: ["replay-error-changed"],
  });
});

test("retryOn matches the class of a stored error", () => {
  const error = restoreError(storeError(new Declined()));
  expect([Declined, Expired].map((type) => retryable({ retryOn: [type] }, error))).toEqual([true, false]);
});

test("an error that is thrown again keeps what the catch block has assigned", async () => {
  const program: Program = (ctx) =>
    ctx
      .task("charge", () => Promise.reject(new Declined("no funds")))
      .catch((error) => Promise.reject(Object.assign(error, { message: `order 7: ${error.message}`, order: 7 })));
  await expect(new TestThread().run(program)).rejects.toMatchObject({
    cause: { message: "order 7: no funds", order: 7 },
  });
});

describe("the hook on Error", () => {
  test("changes no answer for other values", () => {
    const restored = restoreError(storeError(new Declined()));
    const namesake = new (class Declined extends class PaymentError extends Error {} {})();
    const trapped = new Proxy({}, { get: () => expect.unreachable() });
    const values = [namesake, Object.create(restored), trapped, null, undefined, "Declined"];
    expect(values.filter((value) => value instanceof Declined)).toEqual([]);
  });

  const source = new URL("../../../../../src/engine/records/calls/", import.meta.url);
  const testOnNode = test.runIf(!process.versions.deno && !process.versions.bun);
  /** Runs a program in a Node process of its own, in which no error has been restored. */
  function evaluate(program: string, ...flags: string[]): unknown {
    const start = `import { replaceByStoredForm, isPartialError } from "${source}stored-error.ts"; class Declined extends Error {}`;
    const text = `${start} const print = (...values) => console.log(JSON.stringify(values)); ${program}`;
    const args = [...flags, "--no-warnings", "--input-type=module", "--eval", text];
    return JSON.parse(execFileSync(process.execPath, args, { encoding: "utf8" }));
  }

  testOnNode("keeps a hook that exists, and that of another copy of the package", () => {
    const program = `
      const ordinary = Function.prototype[Symbol.hasInstance];
      Object.defineProperty(Error, Symbol.hasInstance, {
        configurable: true,
        value(given) { return given === "mine" || ordinary.call(this, given); },
      });
      const first = replaceByStoredForm(new Declined());
      const copy = await import("${source}../../../run/errors/copy/error-classes.ts?copy");
      const second = new Error();
      copy.restoreClasses(second, copy.storeClasses(first));
      print("mine" instanceof Error, first instanceof Declined, second instanceof Declined);`;
    expect(evaluate(program)).toEqual([true, true, true]);
  });

  testOnNode("is left out under frozen intrinsics, where the error counts as changed", () => {
    const program = `
      const error = replaceByStoredForm(new Declined("no"));
      print(error.message, error instanceof Error, error instanceof Declined, isPartialError(error));`;
    expect(evaluate(program, "--frozen-intrinsics")).toEqual(["no", true, false, true]);
  });
});
