/** Runs LangGraph.js graphs on real worker processes. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Command } from "@langchain/langgraph";
import { describe, expect, test } from "vitest";
import type { Coordinator } from "../../../adapters/cluster/mod.ts";
import { AgentmaticSaver, fromLangGraph, type LangGraphGraph } from "../../../adapters/langgraph/mod.ts";
import { until } from "../../support/wait.ts";
import { compiled } from "./langgraph-graphs.ts";
import { Cluster, freeze, storeKinds } from "./support/cluster.ts";

const graphs = join(import.meta.dirname, "langgraph-graphs.ts");
const to = 12;
const holdAt = 6;
const numbers = Array.from({ length: to }, (_, n) => `${n + 1}`);

function bindToCluster(cluster: Cluster, coordinator: Coordinator, name: keyof typeof compiled): LangGraphGraph {
  return fromLangGraph(compiled[name], { name, checkpointer: cluster.saver, cluster: { runner: () => coordinator } });
}

function readStepLog(file: string): { what: string; step: number; pid: number }[] {
  if (!existsSync(file)) return [];
  const lines = readFileSync(file, "utf8").trim().split("\n");
  return lines.map((line) => {
    const [what = "", step, pid] = line.split(" ");
    return { what, step: Number(step), pid: Number(pid) };
  });
}

describe.each(storeKinds)("LangGraph.js on workers over %s", (kind) => {
  test("streams events and resumes parallel interrupts by ID", async () => {
    await using cluster = await Cluster.open(kind);
    const { address } = await cluster.startWorker({ graphs });
    const coordinator = cluster.coordinator([address]);
    await cluster.ready(coordinator, 1);
    const counter = bindToCluster(cluster, coordinator, "counter");
    const input = { n: 0, to: 3, logFile: join(cluster.folder, "w") };
    const streamMode = ["values", "updates", "custom"];
    const parts: [string, Record<string, unknown>][] = [];
    for await (const part of counter.stream(input, { threadId: "s", streamMode })) parts.push(part as never);
    expect(parts.filter(([mode]) => mode === "custom").map(([, data]) => data.step)).toEqual([1, 2, 3]);
    const updates = parts.filter(([mode]) => mode === "updates").map(([, data]) => data.step);
    expect(updates).toMatchObject([{ n: 1 }, { n: 2 }, { n: 3 }]);
    expect(parts.filter(([mode]) => mode === "values").at(-1)?.[1]).toMatchObject({ n: 3, log: ["1", "2", "3"] });

    const asker = bindToCluster(cluster, coordinator, "asker");
    const interrupted = (await asker.invoke({ log: ["in"] }, { threadId: "a" })) as {
      __interrupt__: { id: string; value: string }[];
    };
    expect(interrupted.__interrupt__.map(({ value }) => value).sort()).toEqual(["left?", "right?"]);
    const resume = Object.fromEntries(interrupted.__interrupt__.map(({ id, value }) => [id, `to ${value}`]));
    const resumed = (await asker.invoke(new Command({ resume }), { threadId: "a" })) as { log: string[] };
    expect(resumed.log).toEqual(["in", "left to left?", "right to right?", "last"]);
    // The application reads the same thread with LangGraph itself.
    const config = { configurable: { thread_id: "a", __pregel_checkpointer: new AgentmaticSaver(cluster.saver) } };
    expect((await compiled.asker.getState(config)).values.log).toEqual(resumed.log);
  });

  test("resumes from LangGraph's last checkpoint after a worker is killed", async () => {
    await using cluster = await Cluster.open(kind);
    const [a, b] = await cluster.startWorkers(2, { graphs });
    const coordinator = cluster.coordinator([a!.address, b!.address]);
    await cluster.ready(coordinator, 2);
    const [gate, logFile] = [join(cluster.folder, "gate"), join(cluster.folder, "w")];
    const running = bindToCluster(cluster, coordinator, "counter").invoke(
      { n: 0, to, holdAt, gate, logFile },
      { threadId: "k" },
    );
    const { pid } = await until(
      () => readStepLog(logFile).find(({ what, step }) => what === "start" && step === holdAt),
      {
        what: "the blocking step",
        timeoutMs: 60_000,
      },
    );
    await cluster.workers.find((worker) => worker.pid === pid)!.child.kill();
    writeFileSync(gate, "");
    expect(await running).toMatchObject({ n: to, log: numbers });
    const entries = readStepLog(logFile);
    // Only the step that was in flight is repeated, on the other worker.
    expect(entries.filter(({ what }) => what === "end").map(({ step }) => `${step}`)).toEqual(numbers);
    const starts = entries.filter(({ what }) => what === "start");
    expect(starts.filter(({ step }) => step === holdAt).map((start) => start.pid === pid)).toEqual([true, false]);
    expect(starts).toHaveLength(to + 1);
  });

  test("ignores the writes of a frozen worker after it resumes", async () => {
    await using cluster = await Cluster.open(kind);
    const [a, b] = await cluster.startWorkers(2, { graphs, leaseMs: 1_500 });
    const coordinator = cluster.coordinator([a!.address, b!.address]);
    await cluster.ready(coordinator, 2);
    const [gate, logFile] = [join(cluster.folder, "gate"), join(cluster.folder, "w")];
    const graph = bindToCluster(cluster, coordinator, "counter");
    const running = graph.invoke({ n: 0, to, holdAt, gate, logFile }, { threadId: "f" });
    const { pid } = await until(
      () => readStepLog(logFile).find(({ what, step }) => what === "start" && step === holdAt),
      {
        what: "the blocking step",
        timeoutMs: 60_000,
      },
    );
    const frozen = cluster.workers.find((worker) => worker.pid === pid)!.child;
    await freeze(frozen);
    writeFileSync(gate, "");
    expect(await running).toMatchObject({ n: to, log: numbers });
    frozen.signal("SIGCONT");
    await until(() => coordinator.workers().filter(({ healthy }) => healthy).length === 2, {
      what: "the frozen worker to be back",
      timeoutMs: 60_000,
    });
    // The thread must contain only the new owner's writes.
    expect(await graph.invoke({ n: 0, to: 2, logFile }, { threadId: "f" })).toMatchObject({
      log: [...numbers, "1", "2"],
    });
    const others = readStepLog(logFile).filter((line) => line.what === "end" && line.step > holdAt);
    expect(others.map((line) => line.pid)).not.toContain(pid);
  });

  test("hands off at the next superstep on SIGTERM without repeating a step", async () => {
    await using cluster = await Cluster.open(kind);
    const [a, b] = await cluster.startWorkers(2, { graphs });
    const coordinator = cluster.coordinator([a!.address]);
    await cluster.ready(coordinator, 1);
    const [gate, logFile] = [join(cluster.folder, "gate"), join(cluster.folder, "w")];
    const running = bindToCluster(cluster, coordinator, "counter").invoke(
      { n: 0, to, holdAt, gate, logFile },
      { threadId: "d", runId: "run-d" },
    );
    await until(() => readStepLog(logFile).some(({ what, step }) => what === "start" && step === holdAt), {
      what: "the blocking step",
      timeoutMs: 60_000,
    });
    coordinator.addWorker(b!.address);
    await cluster.ready(coordinator, 2);
    a!.child.signal("SIGTERM");
    await until(() => coordinator.workers().some(({ draining }) => draining), { what: "the drain", timeoutMs: 30_000 });
    writeFileSync(gate, "");
    expect(await running).toMatchObject({ n: to, log: numbers });
    expect(await a!.child.exited).toEqual({ code: 0, signal: null });
    const starts = readStepLog(logFile).filter(({ what }) => what === "start");
    expect(starts.map(({ step }) => `${step}`)).toEqual(numbers);
    expect(starts.map(({ pid }) => (pid === a!.pid ? "a" : "b")).join("")).toMatch(/^a{6,}b+$/);
    const { state } = (await cluster.saver.getRun("run-d"))!;
    expect(state).toMatchObject({ status: "succeeded", attempt: 2, poison: 0 });
    expect(state.history).toMatchObject([{ reason: "drained" }]);
  });
});
