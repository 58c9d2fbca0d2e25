import { expect, onTestFinished, test } from "vitest";
import { ClusterConfig, registerGraphs, retireGraph } from "../../../../adapters/cluster/mod.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Cannot connect to worker", "Run is waiting for a worker");

const region = "eu-west-1";
const retired = errorWith("FailedPrecondition", { reason: "retired" });
const shop = (version: string) =>
  new StateGraph({ ask: Annotation<boolean>, by: Annotation<string> })
    .addNode("work", ({ ask }, ctx) => ({ by: ask ? `${version} ${ctx.interrupt("ok?")}` : version }))
    .addEdge(START, "work")
    .compile({ name: "shop", version, residency: "eu" });

async function setUp() {
  const store = new MemoryStore();
  const saver = new MemorySaver({ store, region });
  const startWorker = async (graph: ReturnType<typeof shop>) => {
    const worker = await serveWorker({
      listen: "127.0.0.1:0",
      graphs: [graph],
      store: new MemorySaver({ store, region }),
      region,
    });
    onTestFinished(() => worker.close());
    return `127.0.0.1:${worker.address.port}`;
  };
  /** A new coordinator has no cached catalog. */
  const connect = (...workers: string[]) => {
    const config = new ClusterConfig({ topology: "coordinator-worker", workers, region });
    onTestFinished(() => config.close());
    return config.coordinator(saver);
  };
  return { saver, startWorker, connect, first: await startWorker(shop("1")) };
}

test("a run of a registered version gets its rule, and waits for its worker instead of running older code", async () => {
  const { saver, startWorker, connect, first } = await setUp();
  const request = { graph: "shop", version: "2", runId: "r", input: {} };
  await expect(connect(first).runs.submit(request)).rejects.toEqual(errorWith("FailedPrecondition"));
  await registerGraphs(saver, [shop("2")]);
  const coordinator = connect(first);
  const { runs } = coordinator;
  await runs.submit(request);
  expect(await runs.get("r")).toMatchObject({ status: "queued", waiting: { reason: "version" } });
  expect((await saver.getRun("r"))?.spec.residency?.regions).toContain(region);
  expect(await runs.submit({ graph: "shop" })).toMatchObject({ graph: { version: "1" } });
  expect(await runs.listGraphs({})).toMatchObject([{ current: true }, { version: "2", pending: true }]);

  coordinator.addWorker(await startWorker(shop("2")));
  expect(await runs.wait("r")).toMatchObject({ output: { by: "2" } });
  await registerGraphs(saver, [shop("2")]);
  expect((await runs.listGraphs({})).filter(({ pending }) => pending)).toEqual([]);
});

test("a retired graph rejects new runs until it is registered again, and finishes accepted work", async () => {
  const { saver, startWorker, connect, first } = await setUp();
  const request = { graph: "shop", threadId: "t", runId: "r", input: { ask: true } };
  const before = connect(first).runs;
  await before.wait((await before.submit(request)).runId);
  expect(await retireGraph(saver, "shop")).toEqual([{ name: "shop", version: "1" }]);

  const { runs } = connect(await startWorker(shop("1")));
  await expect(runs.submit({ graph: "shop" })).rejects.toEqual(retired);
  expect(await runs.submit(request)).toMatchObject({ runId: "r" });
  const { runId } = await runs.resume({ threadId: "t", answer: "yes" });
  expect(await runs.wait(runId)).toMatchObject({ output: { by: "1 yes" } });

  await registerGraphs(saver, [shop("1")]);
  expect(await connect(first).runs.submit({ graph: "shop" })).toMatchObject({ graph: { version: "1" } });
});

test("a request without a version avoids a retired one", async () => {
  const { saver, startWorker, connect, first } = await setUp();
  const second = await startWorker(shop("2"));
  await retireGraph(saver, "shop", { version: "2" });
  const { runs } = connect(first, second);
  expect(await runs.submit({ graph: "shop" })).toMatchObject({ graph: { version: "1" } });
  await expect(runs.submit({ graph: "shop", version: "2" })).rejects.toEqual(retired);
  await expect(retireGraph(saver, "shop", { version: "3" })).rejects.toEqual(errorWith("NotFound"));
});
