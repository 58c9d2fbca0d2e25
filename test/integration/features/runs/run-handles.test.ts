/** `submit` and `run`, in an app, on a cluster and through the URL client. */

import { describe, expect, expectTypeOf, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { createApp } from "../../../../adapters/app/mod.ts";
import { ClusterConfig, runsFetch } from "../../../../adapters/cluster/mod.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import {
  Agent,
  Annotation,
  Command,
  forStaff,
  MemorySaver,
  START,
  StateGraph,
  type SubmittedRun,
  tool,
  type WorkflowOptions,
  workflow,
} from "../../../../src/mod.ts";
import { type Access, readBearerToken } from "../../../../src/run/auth/grant.ts";
import { connect, connectGraph, createRunStore, runHandler } from "../../../../src/sdk/agent/remote/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { scriptedModel, toolCall, virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Run failed", "use positional replay");

const region = "eu-west-1";
const gates = new Map<string, PromiseWithResolvers<void>>();
const gate = (name: string) => gates.get(name) ?? gates.set(name, Promise.withResolvers()).get(name)!;
let gateCount = 0;

function define(binding: Pick<WorkflowOptions, "cluster" | "checkpointer" | "region"> = {}) {
  const order = workflow({ name: "order", ...binding }, async (plan: { gate?: string; staff?: boolean }, ctx) => {
    await ctx.task("read", async () => {
      ctx.progress("reading");
      if (plan.gate) await gate(plan.gate).promise;
    });
    ctx.progress("asking");
    const first = ctx.interrupt(plan.staff ? forStaff("Ship?") : { ask: "first" }, { schema: z.boolean() });
    const second = ctx.interrupt<boolean>({ ask: "second", approver: "staff" });
    await pauseBriefly(ctx);
    return { first, second, paid: await ctx.waitForSignal<number>("paid") };
  });
  const State = Annotation.Root({ text: Annotation<string>(), secret: Annotation<string>() });
  const notes = new StateGraph(State)
    .addNode("write", ({ text }, ctx) => {
      ctx.progress(text);
      if (text === "fail") throw new Error("the password is hunter2");
      return { secret: text === "ask" ? ctx.interrupt<string>("secret?") : "hunter2" };
    })
    .addEdge(START, "write")
    .compile({ name: "notes", ...binding });
  const refund = tool({
    name: "refund",
    description: "Refunds.",
    input: z.object({}),
    approver: "staff",
    execute: (_input, ctx) => {
      ctx.progress("refunded");
      return "ok";
    },
  });
  const builder = Agent.builder("desk")
    .llm(scriptedModel([toolCall("refund", {}), "Done"]))
    .tools([refund]);
  if (binding.cluster) builder.cluster(binding.cluster).checkpoint(binding.checkpointer as MemorySaver);
  return { order, notes, desk: builder.build() };
}

type Definitions = ReturnType<typeof define>;
type Graphs = { [Name in keyof Definitions]: Pick<Definitions[Name], "submit" | "run" | "invoke"> };

const access: Access = (headers) => {
  const [kind, name] = readBearerToken(headers)!.split(":");
  return {
    subject: name ?? "backend",
    actions: ["read", "run"],
    ...(kind === "user" && { user: name! }),
    ...(kind === "tenant" && { tenant: name! }),
  };
};

async function startApp() {
  const app = createApp({ graphs: define(), store: new MemorySaver({ region }), region });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  return app;
}

async function startCluster() {
  const store = new MemoryStore();
  const graphs = Object.values(define());
  const worker = await serveWorker({
    graphs,
    region,
    store: new MemorySaver({ store, region }),
    listen: "127.0.0.1:0",
  });
  onTestFinished(() => worker.close({ drainMs: 0 }));
  const workers = [`127.0.0.1:${worker.address.port}`];
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers, region });
  onTestFinished(() => cluster.close());
  return { cluster, checkpointer: new MemorySaver({ store, region }) };
}

async function startServer() {
  const { cluster, checkpointer } = await startCluster();
  const handle = runsFetch(cluster.coordinator(checkpointer), { access });
  const connections: AbortController[] = [];
  const fetch = async (target: string, init: RequestInit) => {
    const response = await handle(new Request(target, init));
    const cut = connections[connections.push(new AbortController()) - 1]!;
    const signal = AbortSignal.any([cut.signal, ...(init.signal ? [init.signal] : [])]);
    return new Response(response.body?.pipeThrough(new TransformStream(), { signal }), response);
  };
  const open = async (token = "backend", callerRegion = region): Promise<Graphs> => {
    const options = { url: "http://agents.test", token, region: callerRegion, fetch };
    return {
      order: await connectGraph<Definitions["order"]>("order", options),
      notes: await connectGraph<Definitions["notes"]>("notes", options),
      desk: await connect<Definitions["desk"]>("desk", options),
    };
  };
  return { open, cutConnections: () => connections.splice(0).map((cut) => cut.abort()) };
}

async function nextQuestion(run: SubmittedRun, ask?: string): Promise<string> {
  for await (const { interrupts } of run.watch())
    if (interrupts[0] && (!ask || (interrupts[0].value as { ask?: string }).ask === ask)) return interrupts[0].id;
  throw new Error("The run ended without the question.");
}

async function finishOrder(run: SubmittedRun): Promise<void> {
  await run.answer(await nextQuestion(run, "first"), true);
  await run.answer(await nextQuestion(run, "second"), false);
  await run.signal("paid", 40);
}

const hosts: Record<string, () => Promise<Graphs>> = {
  "an app": async () => (await startApp()).graphs,
  "a cluster": async () => define(await startCluster()),
  "the URL client": async () => await (await startServer()).open(),
};

describe.each(Object.entries(hosts))("a run's handle in %s", (_name, start) => {
  it("gives the result through questions, a sleep and a signal", async () => {
    const { order } = await start();
    const { id } = await order.submit({}, { user: "ann" });
    const run = order.run(id, { user: "ann" });
    const result = run.result();
    await finishOrder(run);
    const output = { first: true, second: false, paid: 40 };
    expectTypeOf(await result).toEqualTypeOf<typeof output>();
    expect(await result).toEqual(output);
    expect(await run.get()).toEqual({ status: "succeeded", progress: "asking", interrupts: [], output });
  });

  it("shows a late watcher the progress of a running task, and then the stored progress of a pause", async () => {
    const { order } = await start();
    const name = `gate-${gateCount++}`;
    const run = await order.submit({ gate: name });
    await until(() => gates.has(name), { what: "the task to start" });
    expect(await run.get()).toEqual({ status: "running", interrupts: [] });
    const [early, late] = [run.watch(), run.watch()];
    expect((await early.next()).value).toMatchObject({ status: "running", progress: "reading" });
    expect((await late.next()).value).toMatchObject({ status: "running", progress: "reading" });
    gate(name).resolve();
    await nextQuestion(run);
    expect(await run.get()).toMatchObject({ status: "interrupted", progress: "asking" });
    await Promise.all([early.return(), late.return()]);
  });

  it("applies one of two simultaneous answers, and no repeated one to the next question", async () => {
    const run = await (await start()).order.submit({});
    const first = await nextQuestion(run);
    const outcomes = await Promise.allSettled([run.answer(first, true), run.answer(first, false)]);
    expect(outcomes.map(({ status }) => status).sort()).toEqual(["fulfilled", "rejected"]);
    const second = await nextQuestion(run, "second");
    await expect(run.answer(first, true)).rejects.toEqual(errorWith("FailedPrecondition"));
    await run.answer(second, false);
    await run.signal("paid", 1);
    expect(await run.result()).toEqual({ first: outcomes[0].status === "fulfilled", second: false, paid: 1 });
  });

  it("keeps a question open after an invalid answer", async () => {
    const run = await (await start()).order.submit({});
    const result = run.result();
    const id = await nextQuestion(run);
    await expect(run.answer(id, "no")).rejects.toEqual(errorWith("InvalidArgument"));
    expect(await run.get()).toMatchObject({
      status: "interrupted",
      interrupts: [{ id, rejection: expect.any(String) }],
    });
    await finishOrder(run);
    expect(await result).toMatchObject({ first: true });
  });

  it("is NotFound for an unknown ID, and for another graph, tenant or user", async () => {
    const { order, notes } = await start();
    const owner = { user: "ann", tenant: "acme" };
    const run = await order.submit({}, owner);
    const question = await nextQuestion(run);
    const others = [{ ...owner, user: "bob" }, { ...owner, tenant: "globex" }, { user: "ann" }, { tenant: "globex" }];
    for (const other of [order.run("unknown"), notes.run(run.id), ...others.map((each) => order.run(run.id, each))]) {
      const calls = [other.get(), other.result(), other.watch().next(), other.answer(question, true)];
      for (const outcome of await Promise.allSettled([...calls, other.signal("paid"), other.cancel()]))
        expect(outcome).toMatchObject({ reason: { code: "NotFound" } });
    }
    expect(await order.run(run.id, { tenant: "acme" }).get()).toMatchObject({ interrupts: [{ id: question }] });
    expect(() => order.run(run.id, { user: undefined })).toThrow(invalidField("user"));
  });

  it("stops waiting at a signal, and ends a paused run only on cancel", async () => {
    const run = await (await start()).order.submit({});
    const stop = new AbortController();
    const results = Promise.allSettled([run.result({ signal: stop.signal }), run.result()]);
    const question = await nextQuestion(run);
    stop.abort("left");
    expect((await run.get()).status).toBe("interrupted");
    await run.cancel();
    expect(await results).toMatchObject([{ reason: "left" }, { reason: { code: "Cancelled" } }]);
    await expect(run.answer(question, true)).rejects.toEqual(errorWith("FailedPrecondition"));
  });

  it("reports a failure, joins a repeated submission, and refuses a resume", async () => {
    const { notes } = await start();
    const run = await notes.submit({ text: "fail" }, { runId: "note-1" });
    await expect(run.result()).rejects.toEqual(errorWith("NodeFailed"));
    const again = await notes.submit({ text: "fail" }, { runId: "note-1" });
    expect(await again.get()).toMatchObject({ status: "failed", progress: "fail", error: { code: "NodeFailed" } });
    await expect(notes.submit({ text: "other" }, { runId: "note-1" })).rejects.toEqual(errorWith("AlreadyExists"));
    await expect(notes.submit({ text: "fail" }, { runId: "note-1", user: "bob" })).rejects.toEqual(
      errorWith("AlreadyExists"),
    );
    await expect(notes.submit(new Command({ resume: 1 }) as never)).rejects.toEqual(invalidField("input"));
    await expect(notes.submit({}, { signal: AbortSignal.abort() } as never)).rejects.toEqual(invalidField("signal"));
  });

  it("ends when new input on its thread replaces its question", async () => {
    const { notes } = await start();
    const run = await notes.submit({ text: "ask" }, { threadId: "shared" });
    await nextQuestion(run);
    const next = await notes.submit({ text: "next" }, { threadId: "shared" });
    expect(await next.result()).toEqual({ text: "next", secret: "hunter2" });
    await expect(run.result()).rejects.toEqual(errorWith("Cancelled"));
    expect((await run.get()).progress).toBe("ask");
    await expect(run.signal("late")).rejects.toEqual(errorWith("FailedPrecondition"));
  });

  it("gives an agent's result, with the progress of its tools", async () => {
    const run = await (await start()).desk.submit("Refund me");
    await run.answer(await nextQuestion(run), true);
    expect((await run.result()).text).toBe("Done");
    expect(await run.get()).toMatchObject({ progress: "refunded", output: { text: "Done" } });
  });

  describe("behind runHandler", () => {
    const openPage = (graph: Parameters<typeof runHandler>[0], id: string, user = "ann") => {
      const handler = runHandler(graph, { authorize: () => ({ user }) });
      const fetch = (url: string, init: RequestInit) => handler(new Request(url, init));
      const store = createRunStore({ api: "http://shop.test/runs", id, fetch });
      onTestFinished(store.subscribe(() => undefined));
      const reaches = async (status: string) => {
        await until(() => store.getSnapshot().status === status, { what: `the page to show ${status}` });
        return store.getSnapshot();
      };
      return { store, reaches };
    };

    it("hides a request for staff, lets the page answer its own question, and shows the outcome", async () => {
      const { order } = await start();
      const run = await order.submit({ staff: true }, { user: "ann" });
      const { store, reaches } = openPage(order, run.id);
      const { interrupts } = await reaches("interrupted");
      expect(interrupts).toEqual([{ id: expect.any(String), value: { type: "wait", reason: "staff-approval" } }]);
      await expect(store.answer(interrupts[0]!.id, true)).rejects.toEqual(errorWith("PermissionDenied"));
      await run.answer(interrupts[0]!.id, true);
      await store.answer(await nextQuestion(run, "second"), true);
      await run.signal("paid", 5);
      expect((await reaches("succeeded")).output).toEqual({ first: true, second: true, paid: 5 });
      expect((await openPage(order, run.id, "bob").reaches("unavailable")).error?.code).toBe("NotFound");
    });

    it("shows neither undeclared state nor the text of an error", async () => {
      const { notes } = await start();
      const [done, failed] = await Promise.all(["ok", "fail"].map((text) => notes.submit({ text }, { user: "ann" })));
      const states = [
        await openPage(notes, done!.id).reaches("succeeded"),
        await openPage(notes, failed!.id).reaches("failed"),
      ];
      expect(states[1]!.error?.code).toBe("NodeFailed");
      expect(JSON.stringify(states)).not.toContain("hunter2");
    });

    it("shows no text of an error that the application's code did not throw", async () => {
      const { order } = await start();
      const run = await order.submit({ gate: "never" }, { user: "ann", timeout: 1 });
      const { error } = await openPage(order, run.id).reaches("failed");
      expect(error).toEqual({ code: "DeadlineExceeded", message: "The run failed (DeadlineExceeded)." });
    });

    it("hides an agent's staff approval, and lets the page cancel", async () => {
      const { desk } = await start();
      const { store, reaches } = openPage(desk, (await desk.submit("Refund me", { user: "ann" })).id);
      const { interrupts } = await reaches("interrupted");
      expect(JSON.stringify(interrupts[0]!.value)).not.toContain("refund");
      await expect(store.answer(interrupts[0]!.id, true)).rejects.toEqual(errorWith("PermissionDenied"));
      await store.cancel();
      await reaches("cancelled");
    });
  });
});

describe("a run's handle through the URL client", () => {
  it("confines tenants and end users to their own runs", async () => {
    const { open } = await startServer();
    for (const kind of ["tenant", "user"]) {
      const [ann, bob] = [await open(`${kind}:ann`), await open(`${kind}:bob`)];
      const run = await ann.order.submit({});
      await run.answer(await nextQuestion(run), true);
      await expect(bob.order.run(run.id).get()).rejects.toEqual(errorWith("NotFound"));
      await run.cancel();
      await expect(run.result()).rejects.toEqual(errorWith("Cancelled"));
    }
  });

  it("lets an end user neither answer a request for staff nor send a signal", async () => {
    const { order } = await (await startServer()).open("user:ann");
    const threadId = "user:ann/order:1";
    const run = await order.submit({ staff: true }, { threadId });
    await expect(run.answer(await nextQuestion(run), true)).rejects.toEqual(errorWith("PermissionDenied"));
    await expect(order.invoke(new Command({ resume: true }), { threadId })).rejects.toEqual(
      errorWith("PermissionDenied"),
    );
    await expect(run.signal("paid", 1)).rejects.toEqual(errorWith("PermissionDenied"));
  });

  it("lets an end user read and answer a question whose own value names staff, as release 0.4 did", async () => {
    const { order } = await (await startServer()).open("user:ann");
    const config = { threadId: "user:ann/order:1", onWait: "return" } as const;
    await order.invoke({}, config);
    const asked = await order.invoke(new Command({ resume: true }), config);
    expect(asked).toMatchObject({ __interrupt__: [{ value: { ask: "second", approver: "staff" } }] });
    const answered = await order.invoke(new Command({ resume: true }), config);
    expect(answered).toMatchObject({ __interrupt__: [{ value: { type: "wait" } }] });
  });

  it("refuses a backend outside the run's regions", async () => {
    const { open } = await startServer();
    const { id } = await (await open()).order.submit({}, { residency: "eu", threadId: "pinned" });
    const abroad = (await open("backend", "us-east-1")).order.run(id);
    await expect(abroad.get()).rejects.toEqual(errorWith("ResidencyViolation"));
  });

  it("keeps waiting for the result after a lost connection", async () => {
    const { open, cutConnections } = await startServer();
    const run = await (await open()).order.submit({});
    const result = run.result();
    await nextQuestion(run);
    cutConnections();
    await finishOrder(run);
    expect(await result).toMatchObject({ paid: 40 });
  });
});

describe("runHandler", () => {
  it.each([false, undefined, {}, { user: undefined }, new Response()])(
    "denies access for %o",
    async (authorization) => {
      const handler = runHandler(define().order, { authorize: () => authorization as never });
      expect((await handler(new Request("http://shop.test/runs/r1/status"))).status).toBe(403);
    },
  );
});

it("a result follows a question's deadline and a long sleep on a virtual clock", async () => {
  const dayMs = 86_400_000;
  const slow = workflow("slow", async (_input: number, ctx) => {
    const answer = ctx.interrupt("go on?", { timeoutMs: 2 * dayMs, onTimeout: "late" });
    await ctx.sleep(dayMs);
    return answer;
  });
  const ports = virtualPorts();
  await using app = createApp({ graphs: { slow }, store: new MemorySaver(), ports });
  await app.start();
  const result = app.graphs.slow.submit(0).then((run) => run.result());
  expect(await ports.settle(result, { limitMs: 5 * dayMs })).toBe("late");
});

it("parallel questions can be answered at the same time", async () => {
  const both = workflow("both", (names: string[], ctx) =>
    Promise.all(names.map((id) => ctx.task({ name: "ask", id }, () => ctx.interrupt<string>(id)))),
  );
  await using app = createApp({ graphs: { both }, store: new MemorySaver() });
  await app.start();
  const run = await app.graphs.both.submit(["a", "b"]);
  await nextQuestion(run);
  await Promise.all((await run.get()).interrupts.map(({ id, value }) => run.answer(id, `${value}!`)));
  expect(await run.result()).toEqual(["a!", "b!"]);
});

it("a run that a task submits has its parent's tenant, also in its handle", async () => {
  const inner = workflow("inner", (text: string) => text);
  const outer = workflow("outer", (text: string, ctx) =>
    ctx.task(
      "submit",
      async (): Promise<string> => await (await app.graphs.inner.submit(text, { user: "bob" })).result(),
    ),
  );
  await using app = createApp({ graphs: { inner, outer }, store: new MemorySaver() });
  await app.start();
  const run = await app.graphs.outer.submit("done", { user: "ann", tenant: "acme" });
  expect(await run.result()).toBe("done");
});

it("a process outside a run's regions does not fetch its input", async () => {
  const store = new MemoryStore();
  const { notes } = (await inApp({ notes: define().notes }, new MemorySaver({ store, region }), undefined, { region }))
    .graphs;
  const run = await notes.submit({ text: "private" }, { threadId: "pinned", residency: "eu" });
  await run.result();
  const checkpointer = new MemorySaver({ store, region });
  const usApp = await inApp({ notes: define().notes }, checkpointer, undefined, {
    region: "us-east-1",
    background: false,
  });
  const getRun = vi.spyOn(checkpointer, "getRun");
  const abroad = usApp.graphs.notes.run(run.id);
  await expect(abroad.get()).rejects.toEqual(errorWith("ResidencyViolation"));
  expect(getRun.mock.calls).toEqual([[run.id, { omitInput: true }]]);
});
