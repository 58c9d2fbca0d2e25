import * as langgraph from "@langchain/langgraph";
import { expect, onTestFinished, test, vi } from "vitest";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { ThreadHistory } from "../../../../src/storage/retention/deletion/thread-history.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

const log = langgraph.Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
const builder = new langgraph.StateGraph(langgraph.Annotation.Root({ log }))
  .addNode("work", () => ({}))
  .addEdge(langgraph.START, "work");

test.each(["lg/t", "t"])(
  "a coordinator finishes undoing a first run after a crash before deleting %s",
  async (crashAt) => {
    const saver = new MemorySaver();
    await fromLangGraph(builder.compile(), { name: "hosted", checkpointer: saver }).invoke(
      { log: ["a"] },
      { configurable: { thread_id: "t" } },
    );
    const [run] = await saver.listRuns({ threadId: "t", limit: 1 });
    const cluster = new TestCluster(stepsGraph(() => {}));
    await cluster.addWorker("w0", { saver });
    const { coordinator } = cluster.addCoordinator({ saver });

    const crashed = Promise.withResolvers<void>();
    const deleteThread = saver.deleteThread.bind(saver);
    const spy = vi
      .spyOn(saver, "deleteThread")
      .mockImplementation((id) => (id === crashAt ? new Promise(() => crashed.resolve()) : deleteThread(id)));
    void new ThreadHistory(saver, "t", { ...systemPorts, clock: coordinator.ports.clock }).deleteRun(
      run!.spec.runId,
      expect.unreachable,
    );
    await crashed.promise;
    spy.mockRestore();

    const service = new RunsService(coordinator);
    onTestFinished(() => service.close());
    await cluster.settle(coordinator.connect());
    service.startTimers();
    await cluster.advance(120_000);
    expect([await saver.get("t", ""), await saver.get("lg/t", "")]).toEqual([undefined, undefined]);
    expect(await saver.listRuns({ limit: 10 })).toEqual([]);
    expect(await saver.listDocuments({ prefix: "timer/", limit: 10 })).toEqual([]);
  },
);

test("undoing a thread's only run keeps the signals that it has not taken", async () => {
  const checkpointer = new MemorySaver();
  const order = workflow({ name: "order", checkpointer }, (waits: boolean, ctx) => waits && ctx.waitForSignal("paid"));
  await order.invoke(false, { threadId: "t", runId: "first" });
  await order.signal("t", "paid", 40);
  await new ThreadHistory(checkpointer, "t", systemPorts).deleteRun("first", expect.unreachable);
  expect(await checkpointer.get("t", "")).toBeUndefined();
  expect(await order.invoke(true, { threadId: "t" })).toBe(40);
});
