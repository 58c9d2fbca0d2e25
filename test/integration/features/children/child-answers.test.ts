/** A child's question can be answered at its parent and on its own thread. Only one answer is accepted. */
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { Annotation, START, StateGraph, workflow } from "../../../../src/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";

const asker = new StateGraph({ a: Annotation<unknown>(), b: Annotation<unknown>() })
  .addNode("askA", (_state, ctx) => ({ a: ctx.interrupt("A?") }))
  .addNode("askB", (_state, ctx) => ({ b: ctx.interrupt("B?") }))
  .addNode("wait", async (_state, ctx) => void (await ctx.waitForSignal("done")))
  .addEdge(START, "askA")
  .addEdge(START, "askB")
  .addEdge(["askA", "askB"], "wait")
  .compile({ name: "asker" });
const middle = workflow("middle", (_: null, ctx) => ctx.runChild(asker, {}));
const top = workflow("top", (_: null, ctx) => ctx.runChild("middle", null));

async function startAsking() {
  const app = createApp({ graphs: { top, middle, asker }, store: "memory:" });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  const { runs } = app;
  await runs.submit({ graph: "top", runId: "top", input: null });
  await runs.wait("top", { until: "pause" });
  const findChild = async (runId: string) => (await runs.listChildren({ runId })).children[0]!.runId;
  const askerId = await findChild(await findChild("top"));
  const findId = async (threadId: string, question: string) =>
    (await runs.getState({ threadId })).interrupts.find(({ value }) => value === question)!.id;
  const finish = async () => {
    await runs.signal({ threadId: askerId, name: "done" });
    await expect.poll(async () => (await runs.get("top")).status, { timeout: 20_000 }).toBe("succeeded");
    return (await runs.wait("top")).output;
  };
  return { runs, askerId, findId, finish };
}

test("refuses an answer at the top for a question that its grandchild has had an answer to", async () => {
  const { runs, askerId, findId, finish } = await startAsking();
  const [a, b] = [await findId("top", "A?"), await findId("top", "B?")];
  await runs.resume({ threadId: askerId, answer: { [await findId(askerId, "A?")]: "direct" } });
  await expect(runs.resume({ threadId: "top", answer: { [a]: "late" } })).rejects.toEqual(
    errorWith("FailedPrecondition"),
  );
  await runs.resume({ threadId: "top", answer: { [b]: "relayed" } });
  expect(await finish()).toEqual({ a: "direct", b: "relayed" });
});

test("takes two answers in a row at the top, and a repetition of each", async () => {
  const { runs, findId, finish } = await startAsking();
  for (const [index, id] of [await findId("top", "A?"), await findId("top", "B?")].entries()) {
    const request = { threadId: "top", runId: `answer-${index}`, answer: { [id]: index } };
    await runs.resume(request);
    await runs.resume(request);
  }
  expect(await finish()).toEqual({ a: 0, b: 1 });
});

test("refuses an answer without an ID at the top once the only question has had an answer", async () => {
  const { runs, askerId, findId, finish } = await startAsking();
  await runs.resume({ threadId: "top", answer: { [await findId("top", "A?")]: "relayed" } });
  const listQuestions = async (threadId: string) =>
    (await runs.getState({ threadId })).interrupts.flatMap(({ value }) => (typeof value === "string" ? value : []));
  for (const threadId of [askerId, "top"])
    await expect.poll(() => listQuestions(threadId), { timeout: 20_000 }).toEqual(["B?"]);
  await runs.resume({ threadId: askerId, answer: "direct" });
  await expect(runs.resume({ threadId: "top", answer: "late" })).rejects.toEqual(errorWith("FailedPrecondition"));
  expect(await finish()).toEqual({ a: "relayed", b: "direct" });
});
