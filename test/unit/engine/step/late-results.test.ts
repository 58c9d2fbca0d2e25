/** A subgraph can fail while other tasks are running, and its parent's retry comes only after a delay. */
import { describe, expect, test } from "vitest";
import { entrypoint, isInterrupted, type NodeRunContext } from "../../../../src/mod.ts";
import { generator } from "../../../support/seed.ts";
import { TestThread } from "../replay/test-thread.ts";

interface Outside {
  /** How many times the function has started before. */
  readonly execution: number;
  /** Plain I/O that takes this long. */
  io(ms: number): Promise<void>;
  /** Records a side effect, and returns it. */
  effect(text: string): string;
}

type Body = (ctx: NodeRunContext, outside: Outside) => Promise<unknown>;

const flaky: Body = (ctx, { execution }) =>
  ctx.task("flaky", () => (execution === 0 ? Promise.reject(new Error("Offline")) : "online"));

const both =
  (...bodies: Body[]): Body =>
  (ctx, outside) =>
    Promise.all(bodies.map((body) => body(ctx, outside)));

const inSubgraph =
  (body: Body): Body =>
  (ctx, outside) =>
    ctx.invoke(
      entrypoint("inner", (_input: unknown, inner) => body(inner, outside)),
      {},
    );

const timingOutOnce =
  (body: Body): Body =>
  (ctx, outside) =>
    entrypoint("inner", (_input: unknown, inner) => body(inner, outside))
      .invoke({}, { ...ctx, timeout: outside.execution === 0 ? 5 : 60_000 })
      .catch(() => Promise.reject(new Error("Too slow")));

const mail =
  (name: string, ms: number, id?: string): Body =>
  (ctx, { io, effect }) =>
    ctx.task({ name, ...(id && { id }) }, () => io(ms).then(() => effect(name)));

/** Every subgraph is unfinished at the failure, and every task finishes before the retry, which waits at least 500 ms. */
function generate(random: () => number, name: string, leaf: Body | undefined, depth = 0): Body {
  const work = mail(name, 10 + Math.floor(random() * 200));
  if (depth === 3 || (depth > 0 && random() < 0.3)) return leaf ? both(work, leaf) : work;
  const branches = [generate(random, `${name}a`, leaf, depth + 1), generate(random, `${name}b`, undefined, depth + 1)];
  const body = both(...(random() < 0.5 ? branches : branches.reverse()));
  return leaf && random() < 0.7 ? inSubgraph(body) : body;
}

/** Runs the body with a retry policy, and answers its question, if any. */
async function run(body: Body): Promise<{ output: unknown; effects: string[] }> {
  const thread = new TestThread();
  const { effects } = thread;
  const outside = { io: (ms: number) => thread.delay(ms), effect: (text: string) => effects[effects.push(text) - 1]! };
  let executions = 0;
  const program = (ctx: NodeRunContext) => body(ctx, { ...outside, execution: executions++ });
  const options = { retryPolicy: { maxAttempts: 2, logWarning: false } };
  const result = await thread.run(program, "start", options);
  return { output: isInterrupted(result) ? await thread.answer(program, "yes", options) : result, effects };
}

describe("with a retry policy", () => {
  const failLater: Body = async (ctx, outside) => {
    await ctx.task("pause", () => outside.io(5));
    return await flaky(ctx, outside);
  };

  test("a generated program has the result and effects that it has without the failure", async () => {
    for (let seed = 1; seed <= 25; seed++) {
      const program = generate(generator(seed), "mail", failLater);
      const [report, plain] = [
        await run(program),
        await run((ctx, outside) => program(ctx, { ...outside, execution: 1 })),
      ];
      expect(report.output, `seed ${seed}`).toEqual(plain.output);
      expect(report.effects.toSorted(), `seed ${seed}`).toEqual(plain.effects.toSorted());
    }
  });

  test("a task of a subgraph that has timed out runs once", async () => {
    expect(await run(timingOutOnce(mail("mail", 20)))).toMatchObject({ output: "mail", effects: ["mail"] });
  });

  test("a task that has caught its aborted signal runs again", async () => {
    const careful: Body = (ctx, { io }) =>
      ctx.task("mail", () => io(20).then(() => (ctx.signal.aborted ? "" : "sent")));
    expect(await run(timingOutOnce(careful))).toMatchObject({ output: "sent" });
  });

  test.each([0, 20])("a task that has caught the cancellation of a call after %i ms runs again", async (ms) => {
    const careful: Body = (ctx, outside) =>
      ctx.task("outer", async () => {
        if (ms > 0) await outside.io(ms);
        return await mail("mail", 20, "first")(ctx, outside).catch(() => "");
      });
    const report = await run(inSubgraph(both(careful, failLater)));
    expect(report).toMatchObject({ output: ["mail", "online"], effects: ["mail"] });
  });

  test("a task that finishes after the retry has begun does not replace the retry's result", async () => {
    const slow: Body = (ctx, { io, execution }) =>
      ctx.task("slow", () => io(execution ? 0 : 5_000).then(() => execution));
    const report = await run(async (ctx, outside) => {
      const output = await timingOutOnce(async (inner, given) => {
        const result = await slow(inner, given);
        await inner.task("pause", () => given.io(10_000));
        return result;
      })(ctx, outside);
      return [output, ctx.interrupt("Ada?")];
    });
    expect(report).toMatchObject({ output: [1, "yes"] });
  });
});
