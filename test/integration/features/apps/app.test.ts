/** `createApp` within one process. test/e2e/runtime/apps/app.test.ts kills real ones. */

import { AsyncLocalStorage } from "node:async_hooks";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { smoothStream, ToolLoopAgent } from "ai";
import { afterEach, describe, expect, expectTypeOf, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import type { App, AppOptions } from "../../../../adapters/app/mod.ts";
import { ClusterConfig, parseTokens, tokenAccess } from "../../../../adapters/cluster/mod.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Agent, Command, END, entrypoint, MemorySaver, START, StateGraph, tool } from "../../../../src/mod.ts";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { scriptedModel, toolCall, virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createReplica } from "../../../support/replica.ts";
import { until } from "../../../support/wait.ts";
import { mockModel, say } from "../../ai-sdk/durable/mock-model.ts";

const dayMs = 86_400_000;
const silent = { log() {} };
const double = () => entrypoint("double", (value: number) => value * 2);

afterEach(() => void vi.unstubAllEnvs());

function create<Graphs extends object>(options: AppOptions<Graphs>): App<Graphs> {
  const app = createReplica({ store: new MemorySaver(), logger: silent, ...options });
  onTestFinished(() => app.close({ drainMs: 0 }));
  return app;
}

async function start<Graphs extends object>(options: AppOptions<Graphs>): Promise<App<Graphs>> {
  const app = create(options);
  await app.start();
  return app;
}

/** Returns a function that opens one store as another process would. */
function sharedStore(region?: string): () => MemorySaver {
  const store = new MemoryStore();
  return () => new MemorySaver({ store, ...(region && { region }) });
}

function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-app-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** Release 2 adds the node `mail`. */
function orderFlow(release: 1 | 2, log: string[], sleepMs = 0) {
  const graph = new StateGraph(z.object({ id: z.string() }))
    .addNode("ship", async (_, context) => {
      if (sleepMs > 0) await context.sleep(sleepMs);
      log.push(`shipped by ${release}`);
      return {};
    })
    .addEdge(START, "ship");
  if (release === 1) return graph.addEdge("ship", END).compile({ name: "flow" });
  const mail = () => void log.push("mailed");
  return graph.addNode("mail", mail).addEdge("ship", "mail").addEdge("mail", END).compile({ name: "flow" });
}

describe("definitions", () => {
  it("are bound with their types, and keep threads", async () => {
    const refund = tool({
      name: "refund",
      description: "Refunds",
      input: z.object({}),
      approval: true,
      execute: () => "ok",
    });
    const support = Agent.builder("support")
      .llm(scriptedModel([toolCall("refund"), "Refunded."]))
      .tools([refund])
      .build();
    const sdk = durable(new ToolLoopAgent({ model: mockModel([[say("one two three")]]) }), { name: "sdk" });
    const graphs = { support, sdk, double: double() };
    const app = await start({ graphs });
    expectTypeOf(app.graphs).toEqualTypeOf(graphs);

    await app.graphs.support.invoke("Refund me.", { threadId: "a" });
    expect((await app.graphs.support.invoke(new Command({ resume: true }), { threadId: "a" })).text).toBe("Refunded.");
    expect(await app.graphs.double.invoke(4, { threadId: "b" })).toBe(8);
    const answer = await app.graphs.sdk.stream({
      prompt: "Hi",
      threadId: "c",
      experimental_transform: smoothStream({ delayInMs: null }),
    });
    expect(await collect(answer.textStream)).toEqual(["one ", "two ", "three"]);
    expect((await app.graphs.sdk.graph.getState({ threadId: "c" }))?.values.messages).toHaveLength(2);
  });

  it("refuse a thread once they are listed, but still run without one", async () => {
    const sdk = durable(new ToolLoopAgent({ model: mockModel([[say("Hi")]]) }), { name: "sdk" });
    const job = double();
    create({ graphs: { job, sdk } });
    const [threadId, refusal] = ["a", errorWith("InvalidArgument", { field: "threadId" })];
    await expect(job.invoke(1, { threadId })).rejects.toThrow("app.graphs.job");
    await expect(sdk.generate({ prompt: "Hi", threadId })).rejects.toThrow("app.graphs.sdk");
    await expect(job.stream(1, { threadId }).next()).rejects.toEqual(refusal);
    await expect(job.start(1, { threadId }, [])).rejects.toEqual(refusal);
    await expect(job.getState({ threadId })).rejects.toEqual(refusal);
    await expect(job.signal(threadId, "paid")).rejects.toEqual(refusal);
    expect(await job.invoke(1)).toBe(2);
  });

  it("name app.graphs when they are asked for a background run", async () => {
    const job = double();
    const agent = Agent.builder("agent").llm(scriptedModel([])).build();
    await expect(job.submit(1)).rejects.toThrow("its copy in app.graphs");
    create({ graphs: { job, agent } });
    await expect(job.submit(1)).rejects.toEqual(invalidField("submit"));
    await expect(job.submit(1)).rejects.toThrow("app.graphs.job.submit()");
    expect(() => job.run("r")).toThrow("app.graphs.job.run()");
    await expect(agent.submit("Hi")).rejects.toThrow("app.graphs.agent.submit()");
  });

  const cluster = new ClusterConfig({
    topology: "coordinator-worker",
    workers: ["w:1"],
    recoverOnStart: false,
    residency: "eu",
  });
  it.each<[string, object, string]>([
    [
      "its own store",
      { graphs: { a: entrypoint({ name: "a", checkpointer: new MemorySaver() }, () => 1) } },
      "graphs.a",
    ],
    ["its own cluster", { graphs: { a: entrypoint({ name: "a", cluster }, () => 1) } }, "graphs.a"],
    ["a builder", { graphs: { a: Agent.builder("a") } }, "graphs.a"],
    ["two graphs of one name", { graphs: { a: double(), b: double() } }, "graphs"],
    ["no graphs", { graphs: {} }, "graphs"],
    ["a list", { graphs: [double()] }, "graphs"],
    ["an unknown option", { checkpointer: new MemorySaver() }, "checkpointer"],
    ["a store that is no saver", { store: {} }, "store"],
    ["no slots", { slots: 0 }, "slots"],
    ["a negative TTL", { threadTtlMs: -1 }, "threadTtlMs"],
    ["a rule that differs from the cluster's", { cluster, residency: "us" }, "residency"],
  ])("are refused with %s", (_, options, field) => {
    expect(() => create({ graphs: { double: double() }, ...options })).toThrow(invalidField(field));
  });

  it("continue threads that were stored without a cluster", async () => {
    const store = new MemorySaver();
    const define = (options = {}) =>
      entrypoint({ name: "ask", ...options }, (_: number, context) => context.interrupt("ok?"));
    await define({ checkpointer: store }).invoke(1, { threadId: "a" });
    const app = await start({ graphs: { ask: define() }, store });
    expect(await app.graphs.ask.invoke(new Command({ resume: "yes" }), { threadId: "a" })).toBe("yes");
  });
});

describe("the lifecycle", () => {
  it("opens nothing before start(), and refuses calls before it and after close()", async () => {
    const file = join(temporaryFolder(), "runs.db");
    const app = create({ graphs: { double: double() }, store: `sqlite://${file}` });
    const handler = app.handler({ access: "open" });
    await expect(app.graphs.double.invoke(1, { threadId: "a" })).rejects.toEqual(errorWith("FailedPrecondition"));
    await expect(app.runs.get("a")).rejects.toThrow("app.start()");
    expect(await (await handler(new Request("http://localhost/runs"))).text()).toContain("app.start()");
    expect(existsSync(file)).toBe(false);

    await Promise.all([app.start(), app.start()]);
    expect(await app.graphs.double.invoke(1, { threadId: "a" })).toBe(2);
    await Promise.all([app.close(), app.close()]);
    await expect(app.graphs.double.invoke(1, { threadId: "b" })).rejects.toEqual(errorWith("Unavailable"));
    await expect(app.start()).rejects.toEqual(errorWith("Unavailable"));
  });

  it("can start again after the store was unreachable", async () => {
    const store = new MemorySaver();
    vi.spyOn(store, "setup").mockRejectedValueOnce(new Error("connection refused"));
    const app = create({ graphs: { double: double() }, store });
    await expect(app.start()).rejects.toThrow("connection refused");
    await app.start();
    expect(await app.graphs.double.invoke(1, { threadId: "a" })).toBe(2);
  });

  it.each(["", "mysql://shop@db.invalid/shop"])(
    "refuses the default file in production, with DATABASE_URL=%j",
    async (url) => {
      const folder = temporaryFolder();
      using _ = vi.spyOn(process, "cwd").mockReturnValue(folder);
      const file = join(folder, "agentmatic.db");
      vi.stubEnv("NODE_ENV", "production").stubEnv("DATABASE_URL", url);
      const options = { graphs: { double: double() }, store: undefined };
      const refusal = errorWith("FailedPrecondition", {}, `AGENTMATIC_SQLITE_PATH=${file}`);
      await expect(create(options).start()).rejects.toEqual(refusal);
      await expect(create({ ...options, background: false }).runs.get("a")).rejects.toEqual(refusal);
      vi.stubEnv("AGENTMATIC_SQLITE_PATH", file);
      await start(options);
      expect(existsSync(file)).toBe(true);
    },
  );

  it("starts nothing during a build", async () => {
    vi.stubEnv("NEXT_PHASE", "phase-production-build");
    vi.stubEnv("NODE_ENV", "production");
    const file = join(temporaryFolder(), "runs.db");
    const app = await start({ graphs: { double: double() }, store: `sqlite://${file}` });
    app.handler({ access: "open" });
    await expect(app.runs.get("a")).rejects.toEqual(errorWith("FailedPrecondition"));
    expect(existsSync(file)).toBe(false);
  });

  it("shows no run the async context of a caller", async () => {
    const request = new AsyncLocalStorage<string>();
    const whoami = entrypoint("whoami", () => request.getStore() ?? "nobody");
    const app = create({ graphs: { whoami }, background: false });
    for (const user of ["ada", "bob"])
      expect(await request.run(user, () => app.graphs.whoami.invoke(1, { threadId: user }))).toBe("nobody");
  });

  it("lets an executing run answer its caller during close()", async () => {
    const [began, proceed] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()];
    const slow = entrypoint("slow", () => {
      began.resolve();
      return proceed.promise;
    });
    const app = await start({ graphs: { slow } });
    const answer = app.graphs.slow.invoke(1, { threadId: "a" });
    await began.promise;
    const closed = app.close();
    setImmediate(() => proceed.resolve("done"));
    await closed;
    expect(await answer).toBe("done");
  });

  it("hands unfinished and queued runs to the next app without waiting for takeoverMs", async () => {
    const [open, began, charged] = [sharedStore(), Promise.withResolvers<void>(), [] as string[]];
    const define = (hangs: boolean) =>
      entrypoint("job", async (id: string, context) => {
        await context.task("charge", () => void charged.push(id));
        began.resolve();
        return hangs ? await new Promise<string>(() => {}) : id;
      });
    const options = { slots: 1, takeoverMs: dayMs };
    const first = await start({ graphs: { job: define(true) }, store: open(), ...options });
    const answers = Promise.allSettled(
      ["a", "b"].map((id) => first.graphs.job.invoke(id, { threadId: id, runId: id })),
    );
    await began.promise;
    await until(async () => (await open().listRuns({ limit: 2 })).length === 2, { what: "both runs" });
    await first.close({ drainMs: 0 });
    expect(await answers).toEqual(Array(2).fill({ status: "rejected", reason: errorWith("Unavailable") }));

    const second = await start({ graphs: { job: define(false) }, store: open(), ...options });
    await until(async () => (await open().listRuns({ statuses: ["succeeded"], limit: 2 })).length === 2, {
      what: "both to succeed",
    });
    expect((await second.runs.get("b")).status).toBe("succeeded");
    expect(charged.sort()).toEqual(["a", "b"]);
  });

  it("rejects a caller that waits through a sleep when the app closes", async () => {
    const store = new MemorySaver();
    const app = await start({ graphs: { flow: orderFlow(1, [], dayMs) }, store });
    const answer = app.graphs.flow.invoke({ id: "a" }, { threadId: "a", runId: "a" }).catch((thrown) => thrown);
    await until(async () => (await store.getRun("a"))?.state.status === "interrupted", { what: "the sleep" });
    await app.close();
    expect(await answer).toEqual(errorWith("Unavailable"));
  });
});

describe("a second app of one name", () => {
  it("is a reload, which shares start() and executes new runs", async () => {
    const [name, store, log] = [crypto.randomUUID(), `sqlite://${join(temporaryFolder(), "runs.db")}`, [] as string[]];
    const first = await start({ graphs: { flow: orderFlow(1, log) }, name, store });
    const stale = create({ graphs: { flow: orderFlow(1, log) }, name, store });
    const latest = create({ graphs: { flow: orderFlow(2, log) }, name, store });
    await latest.graphs.flow.invoke({ id: "a" }, { threadId: "a" });
    // The first use of an earlier evaluation does not bring back its code.
    await stale.runs.wait((await stale.runs.submit({ graph: "flow", input: { id: "b" } })).runId);
    expect(log).toEqual(["shipped by 2", "mailed", "shipped by 2", "mailed"]);
    await first.close();
    await expect(latest.runs.get("a")).rejects.toEqual(errorWith("Unavailable"));
  });

  it("is refused on another store until the first has closed", async () => {
    const [name, graphs] = [crypto.randomUUID(), { double: double() }];
    const unused = create({ graphs, name });
    const first = await start({ graphs, name });
    expect(() => create({ graphs, name })).toThrow(invalidField("name"));
    await expect(unused.start()).rejects.toEqual(invalidField("name"));
    await first.close();
    await unused.start();
  });
});

describe("a second app of one name in another mode", () => {
  it("is refused, because it would share a coordinator that cannot serve it", async () => {
    const options = { graphs: { double: double() }, name: crypto.randomUUID(), store: new MemorySaver() };
    await start({ ...options, background: false });
    expect(() => create(options)).toThrow("with background: false");
    const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: ["w:1"] });
    expect(() => create({ ...options, background: false, cluster })).toThrow("without separate workers");
  });
});

describe("among replicas", () => {
  it("leaves the timers of a newer release alone for 15 s", async () => {
    const [open, ports, log] = [sharedStore(), virtualPorts(), [] as string[]];
    await (await start({ graphs: { flow: orderFlow(1, log, 1_000) }, store: open(), ports })).close();
    const next = await start({ graphs: { flow: orderFlow(2, log, 1_000) }, store: open(), ports });
    await next.graphs.flow.invoke({ id: "a" }, { threadId: "a", onWait: "return" });
    await next.close();

    await start({ graphs: { flow: orderFlow(1, log, 1_000) }, store: open(), ports });
    await ports.advance(15_900);
    expect(log).toEqual([]);
    await ports.advance(1_000);
    expect(log).toEqual(["shipped by 1"]);
  });

  it("wakes the runs of an older release on time", async () => {
    const [open, ports, log] = [sharedStore(), virtualPorts(), [] as string[]];
    const old = await start({ graphs: { flow: orderFlow(1, log, 1_000) }, store: open(), ports });
    await old.graphs.flow.invoke({ id: "a" }, { threadId: "a", onWait: "return" });
    await old.close();
    await start({ graphs: { flow: orderFlow(2, log, 1_000) }, store: open(), ports });
    await ports.advance(1_100);
    expect(log).toEqual(["shipped by 2", "mailed"]);
  });

  it("executes only its own runs with background: false", async () => {
    const [open, ports, woke] = [sharedStore(), virtualPorts(), [] as string[]];
    const nap = entrypoint("nap", async ({ id, ms }: { id: string; ms: number }, context) => {
      await context.sleep(ms);
      woke.push(id);
    });
    const server = await start({ graphs: { nap }, store: open(), ports });
    await server.graphs.nap.invoke({ id: "sleeper", ms: 1_000 }, { threadId: "sleeper", onWait: "return" });
    const schedule = (scheduleId: string) => ({
      scheduleId,
      atMs: ports.clock.wallMs() + 1_000,
      run: { graph: "nap", input: { id: scheduleId, ms: 1 } },
    });
    await server.runs.putSchedule(schedule("tick"));
    await server.close();

    const script = create({ graphs: { nap }, store: open(), ports, background: false });
    await script.runs.putSchedule(schedule("later"));
    await script.handler({ access: "open" })(new Request("http://localhost/runs"));
    await ports.settle(script.graphs.nap.invoke({ id: "own", ms: 60_000 }, { threadId: "own" }));
    expect(woke).toEqual(["own"]);

    await start({ graphs: { nap }, store: open(), ports });
    await ports.advance(1_000);
    expect(woke.sort()).toEqual(["later", "own", "sleeper", "tick"]);
  });

  it("executes an EU run only in the EU", async () => {
    const [open, ports, regions] = [sharedStore("eu-west-1"), virtualPorts(), [] as string[]];
    const startIn = (region: string, options = {}) => {
      const nap = entrypoint("nap", async (_: number, context) => {
        await context.sleep(1_000);
        regions.push(region);
      });
      return start({ graphs: { nap }, store: open(), ports, region, ...options });
    };
    const eu = await startIn("eu-west-1", { residency: "eu" });
    await eu.graphs.nap.invoke(1, { threadId: "a", onWait: "return" });
    await eu.close();

    const us = await startIn("us-east-1");
    await expect(us.graphs.nap.invoke(1, { threadId: "a" })).rejects.toEqual(errorWith("ResidencyViolation"));
    await ports.advance(60_000);
    expect(regions).toEqual([]);
    await startIn("eu-central-1");
    await ports.advance(1_000);
    expect(regions).toEqual(["eu-central-1"]);
  });
});

describe("the virtual clock", () => {
  it("passes weeks of sleeps, retries, children and schedules with few timers", async () => {
    const [ports, ticks] = [virtualPorts(), [] as number[]];
    const child = entrypoint("child", async (days: number, context) => {
      await context.sleep(days * dayMs);
      return days;
    });
    let attempts = 0;
    const flaky = new StateGraph(z.object({}))
      .addNode("call", () => (++attempts < 3 ? Promise.reject(new Error("busy")) : {}), {
        retryPolicy: { maxAttempts: 3 },
      })
      .addEdge(START, "call")
      .compile({ name: "flaky" });
    const parent = entrypoint("parent", (days: number, context) => context.runChild(child, days));
    const tick = entrypoint("tick", () => void ticks.push(ports.clock.wallMs()));
    const app = await start({ graphs: { parent, child, flaky, tick }, ports });
    await ports.settle(app.graphs.flaky.invoke({}, { threadId: "flaky" }));
    expect(attempts).toBe(3);

    await app.runs.putSchedule({ scheduleId: "daily", cron: "0 9 * * *", run: { graph: "tick", input: 1 } });
    const beganMs = ports.clock.wallMs();
    expect(await ports.settle(app.graphs.parent.invoke(30, { threadId: "a" }), { limitMs: 31 * dayMs })).toBe(30);
    expect(ports.clock.wallMs() - beganMs - 30 * dayMs).toBeLessThan(1_000);
    expect(ticks).toHaveLength(30);
    expect(ports.clock.made).toBeLessThan(2_000);
  });

  it("is idle while no run needs it", async () => {
    const ports = virtualPorts();
    const app = await start({ graphs: { double: double() }, ports });
    expect(await app.graphs.double.invoke(1, { threadId: "a" })).toBe(2);
    expect(await ports.runUntilIdle()).toBe(true);
    expect(await ports.settle(app.graphs.double.invoke(2, { threadId: "a" }))).toBe(4);
  });
});

describe("the handler", () => {
  const [operator, customer] = ["operator-0123456789abcdef", "customer-0123456789abcdef"];
  const access = tokenAccess(parseTokens(`ops ${operator} read,run\nacme ${customer} read,run acme`));

  it("serves runs and metrics behind its access rule", async () => {
    const app = await start({ graphs: { double: double() } });
    const handler = app.handler({ basePath: "/agents", access });
    const get = (path: string, token?: string) =>
      handler(
        new Request(`http://localhost/agents${path}`, { headers: token ? { authorization: `Bearer ${token}` } : {} }),
      );
    await app.graphs.double.invoke(1, { threadId: "a", runId: "r" });
    expect(await (await get("/runs/r", operator)).json()).toMatchObject({ status: "succeeded" });
    expect(await (await get("/metrics", operator)).text()).toMatch(/^agentmatic_runs_total\{.*succeeded/m);
    const metrics = await (await get("/metrics", operator)).text();
    for (const name of ["cpu_seconds_total", "memory_bytes", "event_loop_delay_seconds", "store_failures_total"])
      expect(metrics).toMatch(new RegExp(`^agentmatic_${name}\\b`, "m"));
    const refused = await Promise.all([get("/runs/r"), get("/metrics"), get("/metrics", customer)]);
    expect(refused.map(({ status }) => status)).toEqual([401, 401, 403]);
  });

  it("requires access and valid options", () => {
    const app = create({ graphs: { double: double() } });
    expect(() => app.handler({ acess: access } as never)).toThrow(invalidField("acess"));
    expect(() => app.handler(undefined as never)).toThrow(invalidField("access"));
    expect(app.handler({ access })).toBeTypeOf("function");
  });
});

describe("like a worker, the app", () => {
  it("deletes expired threads", async () => {
    const store = new MemorySaver();
    const app = await start({ graphs: { double: double() }, store, threadTtlMs: 100 });
    await app.graphs.double.invoke(1, { threadId: "a" });
    await until(async () => (await store.head("a")) === undefined, { what: "the thread to expire" });
    expect(await app.graphs.double.getState({ threadId: "a" })).toBeUndefined();
  });

  it("forgets a person whom another process erases, and never wakes their runs", async () => {
    const [open, ports, calls] = [sharedStore(), virtualPorts(), [] as string[]];
    const lookUp = new StateGraph(z.object({ name: z.string() }))
      .addNode("find", ({ name }) => void calls.push(`found ${name}`))
      .addNode("remind", async ({ name }, context) => {
        await context.sleep(dayMs);
        calls.push(`reminded ${name}`);
      })
      .addEdge(START, "find")
      .addEdge("find", "remind")
      .compile({ name: "lookUp" });
    const app = await start({ graphs: { lookUp }, store: open(), ports });
    for (const user of ["mia", "tom"])
      await app.graphs.lookUp.invoke({ name: user }, { threadId: user, runId: user, user, onWait: "return" });

    expect(await erase(open(), { user: "mia" })).toMatchObject({ threads: 1 });
    await ports.advance(2 * dayMs);
    expect(await app.graphs.lookUp.getState({ threadId: "mia" })).toBeUndefined();
    await expect(app.runs.get("mia")).rejects.toEqual(errorWith("NotFound"));
    expect(calls).toEqual(["found mia", "found tom", "reminded tom"]);
  });

  it("applies the environment's encryption and residency rule", async () => {
    vi.stubEnv("AGENTMATIC_ENCRYPTION_KEYS", `k1:${btoa("0123456789abcdef".repeat(2))}`);
    vi.stubEnv("AGENTMATIC_RESIDENCY", "eu");
    const store = sharedStore("eu-west-1")();
    const app = await start({
      graphs: { echo: entrypoint("echo", (text: string) => text) },
      store,
      region: "eu-west-1",
    });
    expect(await app.graphs.echo.invoke("secret", { threadId: "a", runId: "r" })).toBe("secret");
    const { spec } = (await store.getRun("r"))!;
    expect(spec.residency?.regions).toContain("eu");
    expect(new TextDecoder().decode(spec.input)).not.toContain("secret");
  });
});

describe("AGENTMATIC_WORKERS", () => {
  it("moves the same definitions to separate workers", async () => {
    const open = sharedStore();
    const where = (place: string) => entrypoint("where", () => place);
    const served = create({ graphs: { where: where("worker") } });
    const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: { app: served }, store: open() });
    onTestFinished(() => worker.close({ drainMs: 0 }));
    vi.stubEnv("AGENTMATIC_WORKERS", `127.0.0.1:${worker.address.port}`);
    const sdk = durable(new ToolLoopAgent({ model: mockModel([[say("Hi")]]) }), { name: "sdk" });
    const app = await start({ graphs: { where: where("app"), sdk }, store: open() });
    expect(await app.graphs.where.invoke(1, { threadId: "a" })).toBe("worker");
    const call = app.graphs.sdk.stream({ prompt: "Hi", experimental_transform: smoothStream() });
    await expect(call).rejects.toEqual(errorWith("Unsupported"));
  });
});
