/** An answer is a message to the run's record (P38). */
import { expect, test, vi } from "vitest";
import { z } from "zod";
import {
  Agent,
  AgentmaticError,
  Annotation,
  Command,
  MemorySaver,
  raceWaits,
  type Saver,
  START,
  StateGraph,
  tool,
  workflow,
} from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { auditRun } from "../../../../src/run/residency/audit/audit-runs.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const twice = workflow("twice", async (_: number, ctx) => [
  await ctx.interrupt("first", { schema: z.number() }),
  await ctx.interrupt("second", { schema: z.number() }),
]);
const both = workflow("both", (_: number, ctx) =>
  Promise.all(["left", "right"].map((name) => ctx.task(name, () => ctx.interrupt(name)))),
);
const outcomeOf = (call: Promise<unknown>) =>
  call.then(
    () => "taken",
    ({ code, details }) => details.reason ?? code,
  );

async function pause(name: "twice" | "both") {
  const deployment = createDeployment();
  const { ports } = deployment;
  const app = await deployment.start({ twice, both });
  await app.graphs[name].submit(0, { runId: "r" });
  const questions = async () => {
    await ports.advance(500);
    return (await app.runs.getState({ threadId: "r" })).interrupts;
  };
  return { ...deployment, app, run: app.graphs[name].run("r"), questions, asked: await questions() };
}

test.each(["by ID", "bare", "with a runId"])("the first of two simultaneous answers wins: %s", async (how) => {
  const { ports, app, asked, questions, openStore } = await pause("twice");
  const answer = (value: number) =>
    app.runs.resume({
      threadId: "r",
      answer: how === "bare" ? value : { [asked[0]!.id]: value },
      ...(how === "with a runId" && { runId: `answer-${value}` }),
    });
  const outcomes = await ports.settle(Promise.all([1, 2].map((value) => outcomeOf(answer(value)))));
  expect(outcomes).toEqual(["taken", "stale-answer"]);
  const [second] = await questions();
  expect(second!.value).toBe("second");
  await ports.settle(app.graphs.twice.run("r").answer(second!.id, 3));
  expect(await ports.settle(app.graphs.twice.run("r").result())).toEqual([1, 3]);
  expect(await openStore().listRuns({ threadId: "r", limit: 10 })).toHaveLength(1);
});

test("a refused answer allows another", async () => {
  const { ports, run, asked, questions } = await pause("twice");
  const answer = (value: unknown) => ports.settle(outcomeOf(run.answer(asked[0]!.id, value as never)));
  expect([await answer("one"), await answer("one"), await answer(1)]).toEqual([
    "InvalidArgument",
    "InvalidArgument",
    "taken",
  ]);
  expect(await questions()).toMatchObject([{ value: "second" }]);
});

test("an answer to an unknown thread names that thread, and stores no run", async () => {
  const { ports, app, openStore } = await pause("twice");
  const threadId = "mistyped";
  const refusal = errorWith("FailedPrecondition", {}, threadId);
  const send = [
    () => app.graphs.twice.invoke(new Command({ resume: true }), { threadId }),
    () => app.graphs.twice.invoke(null, { threadId }),
    () => app.runs.resume({ graph: "twice", threadId, answer: true }),
  ];
  for (const call of send) await expect(ports.settle<unknown>(call())).rejects.toEqual(refusal);
  expect(await openStore().listRuns({ threadId, limit: 10 })).toEqual([]);
});

test.each([
  ["yes", "must be true, false or { approved, reason?, input? }"],
  [{ approved: "yes" }, "approved: must be true or false"],
])("the error for the approval %j says what is valid, without the interrupt's ID", async (resume, reason) => {
  const { ports, start } = createDeployment();
  const refund = tool({
    name: "refund",
    description: "Refunds",
    input: z.object({}),
    approval: true,
    execute: () => "ok",
  });
  const model = scriptedModel([toolCall("refund", {}), "Done."]);
  const { graphs, runs } = await start({ shop: Agent.builder("shop").llm(model).tools([refund]).build() });
  const { approvals } = await ports.settle(graphs.shop.invoke("Refund it.", { threadId: "t", runId: "r" }));
  const refusal = { message: `resume: ${reason}`, details: { field: `resume.${approvals![0]!.id}` } };
  const invoked = graphs.shop.invoke(new Command({ resume }), { threadId: "t" });
  await expect(ports.settle(invoked)).rejects.toMatchObject(refusal);
  await expect(ports.settle(runs.resume({ threadId: "t", answer: resume }))).rejects.toMatchObject(refusal);
  expect((await ports.settle(graphs.shop.run("r").get())).interrupts).toMatchObject([{ rejection: reason }]);
});

test("a valid Command that waits behind an invalid one is applied", async () => {
  const { ports, app, questions } = await pause("twice");
  const answer = (resume: unknown) => outcomeOf(app.graphs.twice.invoke(new Command({ resume }), { threadId: "r" }));
  expect(await ports.settle(Promise.all([answer("one"), answer(1)]))).toEqual(["InvalidArgument", "taken"]);
  expect(await questions()).toMatchObject([{ value: "second" }]);
});

test("two questions can be answered at once", async () => {
  const { ports, run, asked } = await pause("both");
  await ports.settle(Promise.all(asked.map(({ id, value }) => run.answer(id, `${value}!` as never))));
  expect(await ports.settle<unknown>(run.result())).toEqual(["left!", "right!"]);
});

test("a repeated runId answers nothing else, and names the run", async () => {
  const { ports, app, questions } = await pause("twice");
  const answer = (value: unknown, runId: string) =>
    ports.settle(outcomeOf(app.runs.resume({ threadId: "r", answer: value as never, runId })));
  expect([await answer("one", "bad"), await answer(1, "good")]).toEqual(["InvalidArgument", "taken"]);
  await questions();
  expect([await answer("one", "bad"), await answer(1, "good")]).toEqual(["InvalidArgument", "taken"]);
  expect([await answer(2, "good"), await answer(2, "r")]).toEqual(["AlreadyExists", "AlreadyExists"]);
  const redelivered = app.runs.submit({ graph: "twice", threadId: "r", runId: "good", input: 1 });
  expect(await ports.settle(outcomeOf(redelivered))).toBe("AlreadyExists");
  const invoked = app.graphs.twice.invoke(1, { threadId: "r", runId: "good" });
  expect(await ports.settle(outcomeOf(invoked))).toBe("AlreadyExists");
  expect(await questions()).toMatchObject([{ value: "second" }]);
  expect(await ports.settle(app.runs.get("good"))).toMatchObject({ runId: "r", status: "interrupted" });
});

test("the ID in a lost response's error repeats the answer safely", async () => {
  const { ports, start, openStore, questions } = await pause("twice");
  const store = openStore();
  const send = store.waits.send.bind(store.waits);
  vi.spyOn(store.waits, "send").mockImplementationOnce(async (message) => {
    await send(message);
    throw new AgentmaticError("Unavailable", "The response was lost.");
  });
  const { runs } = await start({ twice }, { store });
  const { details } = await ports.settle(runs.resume({ threadId: "r", answer: 1 }).catch((error) => error));
  await ports.advance(20_000);
  await ports.settle(runs.resume({ threadId: "r", answer: 1, runId: details.runId }));
  expect(await questions()).toMatchObject([{ value: "second" }]);
});

/** Returns a store whose process dies at its `at`th call after `dieAt(at)`, just after that call has taken effect. */
function openMortal(saver: MemorySaver): { store: Saver; dieAt(at: number): void; isDead(): boolean } {
  let callsLeft = Number.POSITIVE_INFINITY;
  const guard = <T extends object>(target: T, names: readonly (keyof T)[]) =>
    Object.fromEntries(
      names.map((name) => [
        name,
        async (...args: unknown[]) => {
          const result = callsLeft > 0 && (await (target[name] as (...args: unknown[]) => unknown)(...args));
          if (--callsLeft <= 0) throw new AgentmaticError("Unavailable", "The process has died.");
          return result;
        },
      ]),
    ) as Partial<T>;
  const waits = overrideMethods(saver.waits, guard(saver.waits, ["send", "wake", "replaceRun"]));
  const writes = guard(saver, ["commit", "putWrites", "putDocument", "claim", "renew", "updateRun", "beat"]);
  const dieAt = (at: number) => {
    callsLeft = at;
  };
  return { store: overrideMethods<Saver>(saver, { ...writes, waits }), dieAt, isDead: () => callsLeft <= 0 };
}

test("an answer is applied once, after whichever write its process dies", async () => {
  let at = 1;
  for (; ; at++) {
    const { ports, app, start, openStore } = await pause("twice");
    await ports.settle(app.close());
    const { store, dieAt, isDead } = openMortal(openStore());
    const dying = await start({ twice }, { store });
    await ports.advance(100);
    dieAt(at);
    const request = { threadId: "r", answer: 1, runId: "a", context: { user: "sam" } };
    const isAccepted = (await ports.settle(outcomeOf(dying.runs.resume(request)))) === "taken";
    await ports.advance(100);
    const hasDied = isDead();
    await ports.settle(dying.close({ drainMs: 0 }).catch(() => undefined));
    // An app whose timers are marked as virtual makes no recovery sweeps.
    const sweeping = { ...ports, timers: { after: ports.timers.after.bind(ports.timers) } };
    const next = await start({ twice }, { ports: sweeping });
    if (!isAccepted) await ports.settle(next.runs.resume(request));
    await ports.advance(60_000);
    const { interrupts } = await next.runs.getState({ threadId: "r" });
    expect(interrupts, `write ${at}`).toMatchObject([{ value: "second" }]);
    expect(await ports.settle(next.runs.get("r")), `write ${at}`).toMatchObject({ answer: { user: "sam" } });
    await ports.settle(next.close({ drainMs: 0 }));
    if (!hasDied) break;
  }
  expect(at).toBeGreaterThan(6);
});

test("the 60th answer makes the same store calls as the 5th, and lists no runs", async () => {
  const { ports, start } = createDeployment();
  const saver = new MemorySaver();
  const listRuns = vi.spyOn(saver, "listRuns");
  const spies = [
    ...(["getRun", "get", "head", "getDocument", "putDocument"] as const).map((name) => vi.spyOn(saver, name)),
    ...(["send", "replaceRun", "readMail", "readReply"] as const).map((name) => vi.spyOn(saver.waits, name)),
  ];
  const review = workflow("review", async (round: number, ctx): Promise<void> => {
    await ctx.interrupt(round);
    await ctx.continueAsNew(round + 1);
  });
  const run = await (await start({ review }, { store: saver })).graphs.review.submit(1);
  const costs: number[][] = [];
  for (let round = 1; round <= 60; round++) {
    await ports.advance(10);
    const [question] = (await ports.settle(run.get())).interrupts!;
    for (const spy of spies) spy.mockClear();
    await ports.settle(run.answer(question!.id, "yes" as never));
    costs[round] = spies.map(({ mock }) => mock.calls.length);
  }
  expect(costs[60]).toEqual(costs[5]);
  expect(listRuns.mock.calls.filter(([{ threadId }]) => threadId !== undefined)).toEqual([]);
  expect(JSON.stringify((await saver.getRun(run.id))!.state).length).toBeLessThan(1_000);
});

test("another tenant cannot answer, and an answer's residency rule becomes the run's", async () => {
  const { ports, start, openStore } = createDeployment("eu-west-1");
  const { graphs, runs } = await start({ twice });
  await graphs.twice.submit(0, { runId: "r", tenant: "acme" });
  await ports.advance(500);
  const answer = (context: object) => ports.settle(outcomeOf(runs.resume({ threadId: "r", answer: 1, context })));
  expect(await answer({ tenant: "globex" })).toBe("NotFound");
  await expect(
    runs.resume({ threadId: "r", answer: 1, context: { residency: { regions: ["us-east-1"] } } }),
  ).rejects.toMatchObject({ code: "ResidencyViolation" });
  expect((await openStore().waits.readMail("r")).seen).toBe(0);
  const residency = { regions: ["eu-west-1"] };
  expect(await answer({ tenant: "acme", residency })).toBe("taken");
  expect((await openStore().getRun("r"))!.spec).toMatchObject({ tenant: "acme", residency });
  await ports.advance(500);
  await ports.settle(runs.resume({ threadId: "r", answer: 2 }));
  await ports.settle(runs.wait("r"));
  await ports.advance(500);
  expect(await auditRun(openStore(), "r")).toMatchObject({ problems: [] });
});

test("a refused Command leaves a failed run as it was, with its context", async () => {
  const { ports, start } = createDeployment();
  let isBroken = true;
  const graph = new StateGraph({ seen: Annotation<unknown>() })
    .addNode("work", (_state, ctx) => {
      if (isBroken) throw new Error("broken");
      return { seen: ctx.context };
    })
    .addEdge(START, "work")
    .compile();
  const { graphs, runs } = await start({ graph });
  await ports.settle(outcomeOf(graphs.graph.invoke({}, { threadId: "t", runId: "r", context: { from: "owner" } })));
  const refused = graphs.graph.invoke(new Command({ goto: "nowhere" as never }), {
    threadId: "t",
    context: { from: "other" },
  });
  expect(await ports.settle(outcomeOf(refused))).toBe("InvalidArgument");
  expect(await ports.settle(runs.get("r"))).toMatchObject({ status: "failed", error: { code: "NodeFailed" } });
  isBroken = false;
  await ports.settle(runs.retry("r"));
  expect((await ports.settle(runs.wait("r"))).output).toEqual({ seen: { from: "owner" } });
});

test("an answer that narrows its run's residency rule passes the audit", async () => {
  const { ports, start, openStore } = createDeployment("eu-west-1");
  const { graphs, runs } = await start({ twice });
  await graphs.twice.submit(0, { runId: "r", residency: { regions: ["eu"] } });
  const residency = { regions: ["eu-west-1"] };
  for (const answer of [1, 2]) {
    await ports.advance(500);
    await ports.settle(runs.resume({ threadId: "r", answer, context: { residency } }));
  }
  await ports.advance(500);
  expect(await openStore().getRun("r")).toMatchObject({ spec: { residency }, state: { status: "succeeded" } });
  expect(await auditRun(openStore(), "r")).toMatchObject({ problems: [] });
});

test.each([
  ["an unknown node", { goto: ["nowhere"] }, "input.goto"],
  ["an unknown channel", { update: { unknown: 1 } }, "input.update"],
  ["a value that a reducer rejects", { update: { total: -1 } }, "input.update"],
])("a Command with %s is refused, and its run sleeps on", async (_what, command, field) => {
  const { ports, start } = createDeployment();
  const cleanup = vi.fn();
  const reducer = (total: number, added: number) => total + z.number().positive().parse(added);
  const graph = new StateGraph({ total: Annotation<number>({ reducer, default: () => 0 }) })
    .addNode("nap", (_state, ctx) => ctx.sleep(60_000).then(() => ({ total: 1 })))
    .addEdge(START, "nap")
    .compile({ cleanup });
  const { runs } = await start({ graph });
  await runs.submit({ graph: "graph", runId: "r", input: {} });
  await ports.advance(1_000);
  // A caller without the definition cannot check the Command itself.
  const encoded = { kind: "resume", input: encodeValue({ answers: { kind: "none" }, goto: [], ...command }) } as const;
  await ports.settle(runs.submit({ graph: "graph", threadId: "r", encoded }));
  await ports.advance(1_000);
  expect(await ports.settle(runs.get("r"))).toMatchObject({
    status: "interrupted",
    rejection: { code: "InvalidArgument", details: { field } },
  });
  await ports.advance(60_000);
  expect((await ports.settle(runs.wait("r"))).output).toEqual({ total: 1 });
  expect(cleanup).not.toHaveBeenCalled();
});

test("aborting an answer that waits for a worker cancels its run, and a retry asks again", async () => {
  const { ports, start } = createDeployment();
  const busy = workflow("busy", (_: 0, ctx) => ctx.task("work", () => sleep(ports.timers, 5_000)));
  const { graphs, runs } = await start({ twice, busy }, { slots: 1 });
  for (const graph of ["twice", "busy"]) {
    await runs.submit({ graph, runId: graph, input: 0 });
    await ports.advance(500);
  }
  const abort = new AbortController();
  const answering = graphs.twice.invoke(new Command({ resume: 1 }), { threadId: "twice", signal: abort.signal });
  await ports.advance(500);
  const outcome = outcomeOf(answering);
  abort.abort();
  expect(await ports.settle(outcome)).toBe("Cancelled");
  expect(await ports.settle(runs.get("twice"))).toMatchObject({ status: "cancelled" });
  await ports.settle(runs.retry("twice"));
  expect((await ports.settle(runs.wait("twice"))).interrupts).toMatchObject([{ value: "first" }]);
});

test.each([undefined, "click"])("two copies of one answer keep their sender's name, with the ID %s", async (runId) => {
  const { ports, app, asked, questions } = await pause("twice");
  const request = { threadId: "r", answer: { [asked[0]!.id]: 1 }, context: { user: "boss" }, ...(runId && { runId }) };
  await ports.settle(Promise.all([request, request].map((copy) => outcomeOf(app.runs.resume(copy)))));
  expect(await questions()).toMatchObject([{ value: "second" }]);
  expect((await app.runs.get("r")).answer).toMatchObject({ user: "boss" });
});

test("a race of signals and a sleep is a wait for a signal, until the sleep's end", async () => {
  const { ports, start } = createDeployment();
  const invoice = workflow("invoice", (_: number, ctx) =>
    raceWaits(ctx, { overdue: { sleep: 60_000 }, paid: { signal: "payment" }, disputed: { signal: "dispute" } }),
  );
  const app = await start({ invoice });
  await app.graphs.invoice.submit(0, { runId: "r" });
  await ports.advance(500);
  const { runs } = await app.runs.searchRuns({ waitingFor: ["signal"] });
  expect(runs).toMatchObject([{ waiting: { signal: "payment", untilMs: expect.any(Number) } }]);
});

test("a run whose question new input has replaced names that input's run", async () => {
  const { ports, app } = await pause("twice");
  for (const runId of ["second", "third"]) {
    await app.graphs.twice.submit(0, { runId, threadId: "r" });
    await ports.advance(500);
  }
  expect(await app.runs.get("r")).toMatchObject({ superseded: "replaced", replacedBy: "second" });
});
