/** Inheritance, cancellation, answers, streams and webhooks through the waits of a run, in virtual time. */
import { expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import { Annotation, Command, END, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { JoinedEvent, RunView, SubmitRequest } from "../../../../src/run/api/runs-api.ts";
import { restrictToPrincipal } from "../../../../src/run/auth/principal.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { readCurrentRun } from "../../../../src/storage/waits/thread-runs/read-current-run.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { listChannel, TestCluster } from "../test-cluster.ts";

type Step = "work" | "sleep" | "ask" | "ask briefly" | "fail once" | "ask and fail once";

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

function script() {
  const failed = new Set<number>();
  return new StateGraph({ steps: Annotation<Step[]>, log: listChannel() })
    .addNode("step", async ({ steps, log }, ctx) => {
      const step = steps[log.length]!;
      if (step === "sleep") await ctx.sleep(1_000);
      const limit = step === "ask briefly" ? { timeoutMs: 60_000, onTimeout: "late" } : {};
      const result = step.startsWith("ask") ? ctx.interrupt("OK?", { schema: z.string(), ...limit }) : step;
      if (step.endsWith("fail once") && !failed.has(log.length) && failed.add(log.length)) throw new Error("planned");
      return { log: [`${result} for ${ctx.context.customer}`] };
    })
    .addEdge(START, "step")
    .addConditionalEdges("step", ({ steps, log }) => (log.length < steps.length ? "step" : END), ["step", END]);
}

async function start(steps: Step[], options: Partial<SubmitRequest> = {}) {
  const cluster = new TestCluster(script().plan({ name: "script" }));
  await cluster.addWorker("w0");
  const { coordinator } = cluster.addCoordinator();
  const hooks: RunView[] = [];
  const receiver = { status: 200 };
  const fetch = async (_url: unknown, init?: RequestInit) => {
    hooks.push(JSON.parse(init!.body as string).data.run);
    return new Response(null, receiver);
  };
  const webhooks = { secret: `whsec_${btoa("s".repeat(32))}`, hosts: ["127.0.0.1"], fetch };
  const service = new RunsService(coordinator, { webhooks });
  service.startBackgroundJobs();
  onTestFinished(() => service.close());
  const runs = service.api;
  const settle = <T>(work: Promise<T>) => cluster.settle(work, 200_000);
  const follow = () => settle(runs.wait("r"));
  const answer = (value: unknown, more = {}) =>
    runs.resume({ threadId: "r", answer: value as string, ...more }).then(({ runId }) => runs.wait(runId));
  /** Signing takes real time, so the virtual clock advances in steps. */
  const deliveredHooks = async () => {
    // The webhook of a run that is paused or may be retried stays, but is postponed.
    const pending = async () => {
      await cluster.sim.sleep(2_000);
      const stored = await coordinator.saver.listDocuments({ prefix: "webhook/", limit: 1 });
      return stored
        .map(({ value }) => new TextDecoder().decode(value))
        .filter((text) => !text.includes('"isPostponed":true'));
    };
    await expect.poll(() => settle(pending()), { interval: 2, timeout: 20_000 }).toEqual([]);
    return hooks.map(({ runId, status }) => `${runId} ${status}`);
  };
  const request = { graph: "script", runId: "r", input: { steps }, webhook: "http://127.0.0.1/hook" };
  await settle(
    runs.submit({ ...request, context: { user: "ann" }, settings: { context: { customer: "ann" } }, ...options }),
  );
  return { runs, settle, follow, answer, deliveredHooks, receiver, hooks, cluster, webhooks, saver: coordinator.saver };
}

test("work keeps its options, owner and webhook through sleeps, answers and retries", async () => {
  const options = { metadata: { order: 7 }, priority: "high", maxSteps: 9, timeout: 50_000 } as const;
  const { runs, settle, follow, deliveredHooks, saver } = await start(
    ["sleep", "ask and fail once", "sleep", "fail once"],
    options,
  );
  expect((await follow()).interrupts).toMatchObject([{ value: "OK?" }]);
  const desk = restrictToPrincipal(runs, { subject: "desk" }, systemPorts.ids);
  await settle(desk.resume({ threadId: "r", answer: "yes", context: { user: "sam" } }));
  for (let failures = 0; failures < 2; failures++) {
    expect((await follow()).run.status).toBe("failed");
    await settle(runs.retry("r"));
  }
  const { run, output } = await follow();
  expect(output).toMatchObject({ log: ["sleep for ann", "yes for ann", "sleep for ann", "fail once for ann"] });
  expect(run).toMatchObject({
    runId: "r",
    user: "ann",
    metadata: { order: 7 },
    answer: { user: "sam", subject: "desk" },
  });
  expect((await settle(readCurrentRun(saver, "r")))?.spec).toMatchObject({
    priority: "high",
    maxSteps: 9,
    deadlineMs: 50_000,
  });
  expect(await settle(runs.get("r"))).toEqual(run);
  expect((await deliveredHooks()).at(-1)).toBe("r succeeded");
});

test("an answer's own context wins, and new input inherits nothing", async () => {
  const { runs, settle, follow, answer } = await start(["ask", "ask"]);
  await follow();
  await settle(answer("yes", { settings: { context: { customer: "bo" } } }));
  await settle(runs.submit({ graph: "script", threadId: "r", runId: "next", input: { steps: ["work", "ask"] } }));
  await settle(runs.wait("next"));
  // The first run has been replaced, so cancelling it must not close the second one's question.
  await settle(runs.cancel("r"));
  const { run, output } = await settle(answer("fine"));
  expect(output).toMatchObject({ log: ["yes for bo", "fine for undefined"] });
  expect([run.runId, run.user]).toEqual(["next", undefined]);
});

test.each<Step>(["ask", "ask briefly"])("cancelling the submitted ID closes a later question: %s", async (ask) => {
  const { runs, settle, follow, answer, deliveredHooks } = await start(["ask", "sleep", ask]);
  await follow();
  await settle(answer("one"));
  await follow();
  expect(await settle(runs.cancel("r"))).toMatchObject({ status: "cancelled" });
  await expect(settle(answer("two"))).rejects.toThrow(errorWith("FailedPrecondition", { reason: "cancelled" }));
  expect((await settle(runs.getState({ threadId: "r" }))).interrupts).toEqual([]);
  expect((await deliveredHooks()).at(-1)).toBe("r cancelled");
  await settle(runs.retry("r"));
  await follow();
  expect((await settle(answer("two"))).run.status).toBe("succeeded");
});

test("cancelling at a breakpoint keeps the next node from running", async () => {
  const { runs, settle, follow, answer } = await start(["work"], { settings: { interruptBefore: ["step"] } });
  await follow();
  await settle(runs.cancel("r"));
  await expect(settle(answer(undefined))).rejects.toThrow(errorWith("FailedPrecondition", { reason: "cancelled" }));
});

test.each([0, 1, 2, 4, 6, 9])("a cancellation is final when an answer is %i store calls ahead", async (lead) => {
  const { runs, settle, follow, answer, saver, deliveredHooks } = await start(["ask", "ask"]);
  await follow();
  const cancel = async () => {
    for (let calls = 0; calls < lead; calls++) await saver.getRun("r");
    await runs.cancel("r");
  };
  await settle(Promise.all([answer("one").catch(() => undefined), cancel()]));
  expect((await follow()).run.status).toBe("cancelled");
  await settle(answer("two").catch(() => undefined));
  expect(JSON.stringify((await settle(runs.getState({ threadId: "r" }))).values)).not.toContain("two");
  expect((await deliveredHooks()).at(-1)).toBe("r cancelled");
});

test("invalid and duplicate answers are reported and change nothing", async () => {
  const { runs, settle, follow, answer, deliveredHooks } = await start(["ask", "ask"]);
  const inbox = async () => (await settle(runs.searchThreads({ statuses: ["interrupted"] }))).threads;
  await follow();
  await expect(settle(answer(7))).rejects.toThrow(errorWith("InvalidArgument"));
  expect(await inbox()).toHaveLength(1);
  expect((await follow()).run).toMatchObject({
    runId: "r",
    waiting: { reason: "answer" },
    rejection: { code: "InvalidArgument" },
  });
  const both = await settle(Promise.allSettled([answer("one"), answer("one")]));
  expect(both.flatMap((each) => (each.status === "rejected" ? each.reason.details.reason : []))).toEqual([
    "stale-answer",
  ]);
  expect(await inbox()).toHaveLength(1);
  await settle(Promise.allSettled([answer("two"), answer("two")]));
  expect((await follow()).output).toMatchObject({ log: ["one for ann", "two for ann"] });
  expect((await settle(runs.getThread({ threadId: "r" }))).status).toBe("idle");
  expect(await deliveredHooks()).not.toContain("r failed");
});

test("a followed stream resumes after any event", async () => {
  const { runs, settle } = await start(["work", "sleep", "work", "sleep"]);
  const read = async (position = {}) => {
    const frames = await settle(collect(runs.join("r", { events: ["updates"], ...position })));
    expect(frames.pop()).toMatchObject({ type: "end", run: { status: "succeeded" } });
    return frames as JoinedEvent[];
  };
  const events = await read();
  expect(events).toHaveLength(4);
  for (const [index, { id }] of events.entries())
    expect((await read({ after: id })).map(({ seq }) => seq)).toEqual(events.slice(index + 1).map(({ seq }) => seq));
});

test("a failed report of a pause is not repeated after the outcome", async () => {
  const { settle, follow, answer, deliveredHooks, receiver, hooks } = await start(["ask"]);
  receiver.status = 503;
  await follow();
  await expect.poll(() => follow().then(() => hooks.length), { interval: 2, timeout: 20_000 }).toBe(1);
  receiver.status = 200;
  await settle(answer("yes"));
  expect((await deliveredHooks()).at(-1)).toBe("r succeeded");
});

test("input that interrupts a sleep cancels that work", async () => {
  const { runs, settle, follow, deliveredHooks } = await start(["sleep"]);
  await settle(runs.wait("r", { until: "pause" }));
  await settle(runs.submit({ graph: "script", threadId: "r", whenBusy: "interrupt", input: { steps: ["work"] } }));
  expect((await follow()).run.status).toBe("cancelled");
  expect((await deliveredHooks()).at(-1)).toBe("r cancelled");
});

test.each(
  Object.entries({
    budget: "settings.budget",
    recursionLimit: "maxSteps",
    thread_id: "threadId",
    prioirty: "priority",
  }),
)("%s is rejected in favour of %s", async (name, meant) => {
  const { runs } = await start(["work"]);
  const refusal = invalidField(name, `use ${meant}`);
  await expect(runs.submit({ graph: "script", [name]: 1 })).rejects.toThrow(refusal);
  await expect(runs.resume({ threadId: "t", [name]: 1 })).rejects.toThrow(refusal);
});

test("a misplaced residency rule is rejected", async () => {
  const { runs } = await start(["work"]);
  for (const [name, value] of Object.entries({ residency: "eu", residancy: "eu", contxt: { residency: "eu" } }))
    await expect(runs.submit({ graph: "script", [name]: value })).rejects.toThrow(invalidField(name));
  const run = { graph: "script", settings: { residency: "eu" } as never };
  await expect(runs.putSchedule({ scheduleId: "s", atMs: 1, run })).rejects.toThrow(
    invalidField("run.settings.residency"),
  );
});

test.each(["user", "tenant", "userId", "tenant_id"])(
  "a misplaced %s is rejected, because erasure would miss the run",
  async (name) => {
    const { runs } = await start(["work"]);
    const run = { graph: "script", [name]: "ada" };
    await expect(runs.submit(run)).rejects.toThrow(invalidField(name));
    await expect(runs.submit({ graph: "script", settings: { [name]: "ada" } })).rejects.toThrow(
      invalidField(`settings.${name}`),
    );
    await expect(runs.putSchedule({ scheduleId: "s", atMs: 1, run })).rejects.toThrow(invalidField(`run.${name}`));
    const schedule = { scheduleId: "s", atMs: 1, run: { graph: "script" }, [name]: "ada" };
    await expect(runs.putSchedule(schedule)).rejects.toThrow(invalidField(name));
  },
);

test("each retry of a failed run tries again, and repeating the last one changes nothing", async () => {
  const { runs, settle, follow } = await start(["fail once", "fail once"]);
  await follow();
  await settle(runs.retry("r"));
  await follow();
  await settle(runs.retry("r"));
  expect((await follow()).run.status).toBe("succeeded");
  expect(await settle(runs.retry("r"))).toMatchObject({ runId: "r", status: "succeeded" });
});

test("a question is reported as cancelled once valid input has replaced it", async () => {
  const { runs, settle, follow, deliveredHooks } = await start(["ask"]);
  const send = (input: object) =>
    settle(
      runs.submit({ graph: "script", threadId: "r", input: input as never }).then(({ runId }) => runs.wait(runId)),
    );
  await follow();
  expect((await send(["invalid"])).run.status).toBe("failed");
  expect(await deliveredHooks()).toEqual(["r interrupted"]);
  await send({ steps: ["work"] });
  await send({ steps: ["work", "work"] });
  expect(await deliveredHooks()).toEqual(["r interrupted", "r cancelled"]);
});

test("a replaced question is reported although the coordinator of the new input dies", async () => {
  const { cluster, webhooks, settle, follow, deliveredHooks } = await start(["ask"]);
  await follow();
  await deliveredHooks();
  const { coordinator, proc } = cluster.addCoordinator();
  const input = { steps: ["work"] };
  await settle(
    new RunsService(coordinator, { webhooks })
      .submit({ graph: "script", threadId: "r", input })
      .then(() => proc.kill()),
  );
  await cluster.advance(30_000);
  await expect.poll(deliveredHooks, { interval: 2, timeout: 20_000 }).toEqual(["r interrupted", "r cancelled"]);
});

test.each([false, true])(
  "a question is reported once queued input has replaced it (coordinator dies: %s)",
  async (dies) => {
    const { cluster, webhooks, settle, follow, deliveredHooks } = await start(["ask"]);
    await follow();
    await deliveredHooks();
    cluster.world.endpoints.get("w0")!.proc.kill();
    const { coordinator, proc } = cluster.addCoordinator();
    const service = new RunsService(coordinator, { webhooks });
    service.startTimers();
    const { version } = cluster.plan;
    await settle(service.submit({ graph: "script", version, threadId: "r", input: { steps: ["work"] } }));
    await cluster.advance(50_000);
    if (dies) proc.kill();
    await cluster.addWorker("w0");
    await cluster.advance(dies ? 90_000 : 40_000);
    await expect.poll(deliveredHooks, { interval: 2, timeout: 20_000 }).toEqual(["r interrupted", "r cancelled"]);
  },
);

test("in process, a rejected answer leaves no update, and the next one has the context", async () => {
  const graph = script().compile({ checkpointer: new MemorySaver() });
  const thread = { threadId: "t" };
  await graph.invoke({ steps: ["ask"] }, { ...thread, context: { customer: "ann" } });
  await expect(graph.invoke(new Command({ resume: 7, update: { steps: ["ask", "work"] } }), thread)).rejects.toThrow(
    errorWith("InvalidArgument"),
  );
  expect((await graph.invoke(new Command({ resume: "yes" }), thread)).log).toEqual(["yes for ann"]);
});
