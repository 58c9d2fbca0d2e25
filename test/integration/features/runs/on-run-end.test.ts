import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import type { AppOptions, EndedRun } from "../../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { Agent, MemorySaver, type SubmittedRun, workflow } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { scriptedModel, virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { createReplica } from "../../../support/replica.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Run failed");

let appCount = 0;

async function startApp(options: Partial<AppOptions<object>> = {}, store = new MemoryStore()) {
  const writer = Agent.builder("writer")
    .llm(scriptedModel(["Hi"], { usage: { inputTokens: 10, outputTokens: 2 } }), { region: "eu-west-1" })
    .build();
  let hasFailed = false;
  const job = workflow("job", async (mode: "plain" | "ask" | "fail", ctx) => {
    await ctx.invoke(writer.graph, { messages: [{ role: "user", content: "Hello" }] });
    if (mode === "ask") ctx.interrupt("go on?", { schema: z.boolean() });
    await pauseBriefly(ctx);
    if (mode !== "fail" || hasFailed) return "done";
    hasFailed = true;
    throw new Error("broken");
  });
  const ended: EndedRun[] = [];
  const app = createReplica({
    name: `app-${appCount++}`,
    store: new MemorySaver({ store, region: "eu-west-1" }),
    region: "eu-west-1",
    onRunEnd: (run) => ended.push(run),
    ...options,
    graphs: { job },
  });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  return { app, job: app.graphs.job, ended };
}

async function question(run: SubmittedRun): Promise<string> {
  for await (const { interrupts } of run.watch()) if (interrupts[0]) return interrupts[0].id;
  throw new Error("The run asked nothing.");
}

const usage = { calls: 1, inputTokens: 10, outputTokens: 2, cost: 0 };

describe("onRunEnd", () => {
  it("fires once for a run, and not for its pauses, rejected answers or later readers", async () => {
    const { app, job, ended } = await startApp();
    const run = await job.submit("ask", { user: "ann", tenant: "acme" });
    await expect(run.answer(await question(run), "no")).rejects.toEqual(errorWith("InvalidArgument"));
    await run.answer(await question(run), true);
    await run.result();
    await app.runs.wait(run.id);
    await app.close();
    const graph = { name: "job", version: expect.any(String) };
    const owner = { user: "ann", tenant: "acme" };
    const ids = { reportId: expect.any(String), runId: run.id, threadId: run.id };
    expect(ended).toEqual([{ ...ids, status: "succeeded", graph, owner, usage }]);
  });

  it("fires again after a retry, without counting usage twice", async () => {
    const { app, job, ended } = await startApp();
    const run = await job.submit("fail");
    await expect(run.result()).rejects.toEqual(errorWith("NodeFailed"));
    await app.runs.retry(run.id);
    expect(await run.result()).toBe("done");
    await app.close();
    expect(ended).toMatchObject([
      { runId: run.id, status: "failed", error: { code: "NodeFailed", cause: { message: "broken" } }, usage },
      { runId: run.id, status: "succeeded", usage: { calls: 0 } },
    ]);
  });

  it("fires once for a run that is cancelled twice during a pause", async () => {
    const { app, job, ended } = await startApp();
    const run = await job.submit("ask");
    await question(run);
    await Promise.all([run.cancel(), run.cancel()]);
    await app.close();
    expect(ended).toMatchObject([{ runId: run.id, status: "cancelled", usage }]);
  });

  it("fires at one of two replicas that follow the run", async () => {
    const store = new MemoryStore();
    const replicas = [await startApp({}, store), await startApp({}, store)];
    const { id } = await replicas[0]!.job.submit("plain");
    await Promise.all(replicas.map(({ job }) => job.run(id).result()));
    for (const { app } of replicas) await app.close();
    expect(replicas.flatMap(({ ended }) => ended)).toMatchObject([{ runId: id, status: "succeeded" }]);
  });

  it("tells a replica outside the run's regions nothing", async () => {
    const store = new MemoryStore();
    const [home, abroad] = [await startApp({}, store), await startApp({ region: "us-east-1" }, store)];
    const run = await home.job.submit("ask", { residency: "eu" });
    await question(run);
    await expect(abroad.job.run(run.id).get()).rejects.toEqual(errorWith("ResidencyViolation"));
    await home.app.close();
    await abroad.app.runs.cancel(run.id);
    const restarted = await startApp({}, store);
    await until(() => restarted.ended.length > 0, { what: "the report" });
    await abroad.app.close();
    expect(abroad.ended).toEqual([]);
    expect(restarted.ended).toMatchObject([
      { status: "cancelled", residency: { regions: expect.arrayContaining(["eu-west-1"]) } },
    ]);
  });

  it("is awaited by close(), and its failure fails no run", async () => {
    const [release, logged] = [Promise.withResolvers<void>(), [] as string[]];
    const onRunEnd = () => release.promise.then(() => Promise.reject(new Error("secret")));
    const logger = { log: (...entry: unknown[]) => void logged.push(JSON.stringify(entry)) };
    const { app, job } = await startApp({ onRunEnd, logger });
    expect(await (await job.submit("plain")).result()).toBe("done");
    const closing = app.close().then(() => logged.filter((line) => line.includes("onRunEnd")));
    setTimeout(release.resolve, 20);
    expect(await closing).toEqual([expect.not.stringContaining("secret")]);
  });

  it.each([
    ["throws", () => Promise.reject(new Error("billing is down"))],
    ["is cut short by its process's end", () => new Promise(() => {})],
  ])("is repeated by another process, with the same ID and usage, if it %s", async (_how, fail) => {
    const [store, ports] = [new MemoryStore(), virtualPorts()];
    const attempts: EndedRun[] = [];
    const first = await startApp({ ports, onRunEnd: (run) => attempts.push(run) && fail() }, store);
    await ports.settle(first.job.invoke("plain", { threadId: "t" }));
    await ports.advance(1_000);
    await ports.settle(first.app.close({ drainMs: 0 }));
    const { ended } = await startApp({ ports }, store);
    await ports.advance(600_000);
    expect(attempts).toMatchObject([{ reportId: expect.any(String), usage }]);
    expect(ended).toEqual(attempts);
    expect([...store.documents.keys()].filter((key) => key.includes("report/"))).toEqual([]);
  });

  it("is called for a run whose process died before it saw the end", async () => {
    const [store, ports] = [new MemoryStore(), virtualPorts()];
    const first = await startApp({ ports }, store);
    // The report cannot begin without this read.
    const { getDocument } = MemorySaver.prototype;
    const spy = vi.spyOn(MemorySaver.prototype, "getDocument").mockImplementation(function (this: MemorySaver, key) {
      return key.startsWith("report/") ? Promise.reject(new Error("killed")) : getDocument.call(this, key);
    });
    await ports.settle(first.job.invoke("plain", { threadId: "t" }));
    await ports.settle(first.app.close({ drainMs: 0 }));
    spy.mockRestore();
    const { ended } = await startApp({ ports }, store);
    await ports.advance(60_000);
    expect([first.ended, ended]).toMatchObject([[], [{ status: "succeeded", usage }]]);
  });

  it("stores nothing in an app without it", async () => {
    const store = new MemoryStore();
    const { job } = await startApp({ onRunEnd: undefined }, store);
    await question(await job.submit("ask"));
    expect([...store.documents.keys()].filter((key) => key.includes("report/"))).toEqual([]);
  });

  it("must be a function, and needs a coordinator in this process", () => {
    const workers = { topology: "coordinator-worker", workers: ["worker:9090"] } as const;
    expect(() => new ClusterConfig({ ...workers, onRunEnd: 1 as never })).toThrow(invalidField("onRunEnd"));
    const peers = { topology: "p2p", peers: ["peer:9090"] } as const;
    expect(() => new ClusterConfig({ ...peers, onRunEnd: () => undefined })).toThrow(invalidField("onRunEnd"));
  });
});
