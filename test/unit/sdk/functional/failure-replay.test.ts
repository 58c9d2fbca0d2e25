/** A caught task failure is replayed so that the function takes the same path. An uncaught one is retried. */
import { describe, expect, test } from "vitest";
import { AgentmaticError, Command, entrypoint, MemorySaver, type NodeContext } from "../../../../src/mod.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";
import { checkpointerModes, recordingSaver, thread } from "../../../integration/features/helpers.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("replays its error without its own class");

const retryPolicy = { maxAttempts: 2, initialInterval: 1, logWarning: false };

/** Creates a fake model that fails on the first call for each prompt in `failing`. */
function flakyModel(...failing: string[]) {
  const prompts: string[] = [];
  const ask = (ctx: NodeContext, prompt: string) =>
    ctx.task("ask", () => {
      const isFirst = !prompts.includes(prompt);
      prompts.push(prompt);
      if (isFirst && failing.includes(prompt)) throw new Error(`no answer to ${prompt}`);
      return prompt.toUpperCase();
    });
  return { prompts, ask };
}

describe.each(["sync", "async", "exit"] as const)("%s", (durability) => {
  const config = { ...thread, durability };

  test("replays a caught failure after an interrupt and gives later calls their own results", async () => {
    const { prompts, ask } = flakyModel("a");
    const graph = entrypoint({ name: "g", checkpointer: new MemorySaver() }, async (_: number, ctx) => {
      const results = [await ask(ctx, "a").catch(() => ask(ctx, "a")), await ask(ctx, "b")];
      return [...results, ctx.interrupt("well?")];
    });
    await graph.invoke(1, config);
    expect(await graph.invoke(new Command({ resume: "yes" }), config)).toEqual(["A", "B", "yes"]);
    expect(prompts).toEqual(["a", "a", "b"]);
  });

  test("reruns only the uncaught failure when a failed run resumes", async () => {
    const { prompts, ask } = flakyModel("a", "c");
    const all = async (ctx: NodeContext) => [await ask(ctx, "a").catch(() => ask(ctx, "b")), await ask(ctx, "c")];
    const graph = entrypoint({ name: "g", checkpointer: new MemorySaver() }, (_: number, ctx) => all(ctx));
    await expect(graph.invoke(1, config)).rejects.toThrow("no answer to c");
    expect(await graph.invoke(null, config)).toEqual(["B", "C"]);
    expect(prompts).toEqual(["a", "b", "c", "c"]);
  });
});

test("replays a subgraph's failure so that the resume value reaches the same interrupt", async () => {
  const { prompts, ask } = flakyModel("a");
  const inner = entrypoint("inner", (prompt: string, ctx) => ask(ctx, prompt));
  const graph = entrypoint({ name: "g", checkpointer: new MemorySaver() }, async (_: number, ctx) => {
    const code = await ctx.invoke(inner, "a").then(
      () => undefined,
      (error: AgentmaticError) => error.code,
    );
    return code ? { code, giveUp: ctx.interrupt("give up?") } : { pay: ctx.interrupt("pay?") };
  });
  await graph.invoke(1, thread);
  expect(await graph.invoke(new Command({ resume: "yes" }), thread)).toEqual({ code: "NodeFailed", giveUp: "yes" });
  expect(prompts).toEqual(["a"]);
});

test("an uncaught failure beside an interrupt fails the run, and a retry runs the call again", async () => {
  const { ask } = flakyModel("a");
  const graph = entrypoint({ name: "g", checkpointer: new MemorySaver() }, (_: number, ctx) =>
    Promise.all([ctx.task("question", () => ctx.interrupt("well?")), ask(ctx, "a")]),
  );
  await expect(graph.invoke(1, thread)).rejects.toThrow("no answer to a");
  await graph.invoke(null, thread);
  expect(await graph.invoke(new Command({ resume: "yes" }), thread)).toEqual(["yes", "A"]);
});

test("prefers a recorded failure over a late result from an earlier attempt", async () => {
  const ports = virtualPorts();
  const late = Promise.withResolvers<boolean>();
  const options = { name: "g", checkpointer: new MemorySaver(), ports, retryPolicy, timeout: 100 };
  let calls = 0;
  const graph = entrypoint(options, async (_: number, ctx) => {
    const paid = await ctx.task("pay", () => (calls++ === 0 ? late.promise : Promise.reject(1))).catch(() => false);
    late.resolve(true);
    await new Promise<void>((resolve) => ports.timers.after(10, resolve));
    return [paid, paid || ctx.interrupt("give up?")];
  });
  await ports.settle(graph.invoke(1, thread));
  expect(await ports.settle(graph.invoke(new Command({ resume: "yes" }), thread))).toEqual([false, "yes"]);
});

describe.each(checkpointerModes)("a retry $mode", ({ compileOptions }) => {
  test("replays a failure that a cleanup task has followed, and says why", async () => {
    const { prompts, ask } = flakyModel("a");
    const sent: string[] = [];
    const graph = entrypoint({ name: "g", retryPolicy, ...compileOptions() }, async (_: number, ctx) => {
      await ask(ctx, "a").catch(async (error: unknown) => {
        await ctx.task("mail", (text: string) => sent.push(text), "sorry");
        throw error;
      });
    });
    await expect(graph.invoke(1, thread)).rejects.toThrow("put the retry policy on the task");
    expect([prompts, sent]).toEqual([["a"], ["sorry"]]);
  });

  test("reruns trailing failed calls even if an unrelated error was thrown", async () => {
    const { ask } = flakyModel("a", "b");
    const graph = entrypoint({ name: "g", retryPolicy, ...compileOptions() }, (_: number, ctx) =>
      Promise.all([ask(ctx, "a"), ask(ctx, "b")]).catch(() => Promise.reject(new Error("gave up"))),
    );
    expect(await graph.invoke(1, thread)).toEqual(["A", "B"]);
  });
});

test("stores an error's name, message, code and primitive fields, but no nested objects", async () => {
  const { saver, recordedText } = recordingSaver();
  const fields = { name: "ApiError", status: 404, request: { key: "SECRET" } };
  const errors = [Object.assign(new Error("gone"), fields), new AgentmaticError("Timeout", "late"), "text", () => 1];
  const seen: unknown[][] = [];
  const graph = entrypoint({ name: "g", checkpointer: saver }, async (_: number, ctx) => {
    const fail = (error: unknown) => ctx.task("fail", () => Promise.reject(error)).catch((thrown: unknown) => thrown);
    seen.push(await Promise.all(errors.map(fail)));
    return ctx.interrupt("well?");
  });
  await graph.invoke(1, thread);
  await graph.invoke(new Command({ resume: "yes" }), thread);
  expect(seen[0]![0]).toEqual(seen[1]![0]);
  const [api, ours, text, unserializable] = seen[1]!;
  expect(api).toMatchObject({ name: "ApiError", message: "gone", status: 404 });
  expect(AgentmaticError.is(ours, "Timeout")).toBe(true);
  expect(text).toBe("text");
  expect(String(unserializable)).toContain('"fail"');
  expect(recordedText()).not.toContain("SECRET");
});

test("no call gets another call's result after a crash at any write", async () => {
  let model = flakyModel("a");
  const graph = entrypoint("g", async (_: number, ctx) => {
    const a = await model.ask(ctx, "a").catch(() => model.ask(ctx, "a"));
    return [a, await model.ask(ctx, "b"), await model.ask(ctx, "c")];
  });
  const reset = () => {
    model = flakyModel("a");
  };
  const { values } = await checkCrashes({ graph, input: 1, ports: () => virtualPorts(), reset });
  expect(values).toEqual(["A", "B", "C"]);
});

test("retryOn sees the class of an uncaught failure after a crash at any write", async () => {
  class Busy extends Error {}
  let calls = 0;
  const retryOn = (error: unknown) => error instanceof Busy;
  const graph = entrypoint({ name: "g", retryPolicy: { ...retryPolicy, retryOn } }, (_: number, ctx) =>
    ctx.task("call", () => (calls++ === 0 ? Promise.reject(new Busy()) : "done")),
  );
  const reset = () => {
    calls = 0;
  };
  expect((await checkCrashes({ graph, input: 1, ports: () => virtualPorts(), reset })).values).toBe("done");
});
