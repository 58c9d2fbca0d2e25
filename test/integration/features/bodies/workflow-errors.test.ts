/** The wording is the subject here: the author of a workflow has written no graph and no node, so its errors mention neither. */
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import {
  AgentmaticError,
  Annotation,
  MemorySaver,
  START,
  StateGraph,
  type WorkflowContext,
  type WorkflowOptions,
  workflow,
} from "../../../../src/mod.ts";
import { errorGroupOf } from "../../../../src/run/errors/error-group.ts";
import { removeLocation } from "../../../../src/run/errors/error-location.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";

type Body = (ctx: WorkflowContext) => unknown;

const never = () => new Promise<never>(() => undefined);
const decline = () => Promise.reject(new Error("declined"));
const label = workflow("label", (_: number, ctx) => ctx.task("print", decline));

async function submit(body: Body, options: Pick<WorkflowOptions, "timeout"> = {}) {
  const ports = virtualPorts();
  const ship = workflow({ name: "ship", ...options }, (_: unknown, ctx) => body(ctx));
  const app = createApp({ graphs: { ship, label }, store: new MemorySaver(), ports });
  await app.start();
  onTestFinished(() => ports.settle(app.close()));
  return { app, ports, run: await ports.settle(app.graphs.ship.submit(1, { timeout: 60_000 })) };
}

const failures: [string, Body, string, string][] = [
  ["a body", decline, "NodeFailed", 'workflow "ship": declined'],
  ["a task", (ctx) => ctx.task("book", decline), "NodeFailed", 'workflow "ship", task "book": declined'],
  [
    "a task's timeout",
    (ctx) => ctx.task({ name: "book", timeout: 50 }, never),
    "Timeout",
    'workflow "ship", task "book" did not finish within 50 ms',
  ],
  ["the run's timeout", never, "DeadlineExceeded", 'workflow "ship": the run did not end'],
  ["an invoked workflow", (ctx) => ctx.invoke(label, 1), "NodeFailed", 'workflow "label", task "print": declined'],
  ["a child", (ctx) => ctx.runChild(label, 1), "NodeFailed", 'workflow "label", task "print": declined'],
  ["an unknown child", (ctx) => ctx.runChild("nowhere", 1), "FailedPrecondition", 'no worker serves "nowhere"'],
  ["a result that cannot be stored", () => decline, "StateNotSerializable", 'workflow "ship": '],
];

test.each(failures)("the error of %s", async (_, body, code, text) => {
  const { ports, run } = await submit(body);
  const error = AgentmaticError.from(await ports.settle(run.result()).catch((thrown: unknown) => thrown));
  expect(error).toMatchObject({ code, message: expect.stringContaining(text) });
  expect(error.message).not.toMatch(/\b(graph|node)\b/i);
});

test("the error of a workflow's own timeout", async () => {
  const { ports, run } = await submit(never, { timeout: 50 });
  await expect(ports.settle(run.result())).rejects.toThrow(/^workflow "ship" did not finish within 50 ms/);
});

test("the reason of a wait", async () => {
  const { app, ports, run } = await submit((ctx) => ctx.waitForSignal("paid"));
  await ports.advance(1_000);
  expect((await ports.settle(app.runs.get(run.id))).waiting?.message).toBe('"ship" waits for signal "paid".');
});

test("an invalid option and a missing store", async () => {
  expect(() => workflow({ name: "ship", timeout: -1 }, decline)).toThrow(/^workflow "ship": timeout/);
  const waiting = workflow("ship", (_: null, ctx) => ctx.waitForSignal("paid"));
  await expect(waiting.invoke(null)).rejects.toThrow("createApp");
});

test("a graph's error names its node", async () => {
  const builder = new StateGraph({ a: Annotation() }).addNode("send", decline).addEdge(START, "send");
  await expect(builder.compile({ name: "mail" }).invoke({})).rejects.toThrow('graph "mail", node "send": declined');
});

test("an error that 0.7 has stored is grouped and shown like a new one", () => {
  const messages = ['graph "ship", node "ship", task "book": declined', 'workflow "ship", task "book": declined'];
  const [stored, current] = messages.map((message) => errorGroupOf({ code: "NodeFailed", message }));
  expect(stored).toBe(current);
  expect(messages.map(removeLocation)).toEqual(["declined", "declined"]);
});
