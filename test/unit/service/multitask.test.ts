/** P15: tests runs that interrupt or roll back earlier runs, including under crashes, in virtual time. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, describe, expect, test } from "vitest";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import type { Saver } from "../../../src/checkpoint/saver.ts";
import type { NodeContext } from "../../../src/graph/nodes/node-context.ts";
import { START, StateGraph } from "../../../src/mod.ts";
import type { WhenBusy } from "../../../src/run/runner.ts";
import type { SubmitRequest } from "../../../src/run/runs-api.ts";
import { RunsService } from "../../../src/service/runs-service.ts";
import { generator } from "../../support/seed.ts";
import { listChannel, stepsGraph, TestCluster } from "../cluster/test-cluster.ts";

const log = async (stage: TestCluster, runId: string) => {
  const runs = new RunsService(stage.lead().coordinator);
  const { run, output } = await stage.do(runs.wait(runId));
  return { status: run.status, log: (output as { log?: string[] } | null)?.log ?? [] };
};

/** Creates a cluster whose steps take 100 ms each. */
const slow = () => {
  const stage: TestCluster = new TestCluster(stepsGraph((_name: string, _ctx: NodeContext) => stage.sim.sleep(100)));
  return stage;
};

const asked = (runId: string, whenBusy?: WhenBusy) => ({
  graph: "steps",
  threadId: "t",
  runId,
  input: { log: [runId] },
  ...(whenBusy ? { whenBusy } : {}),
});

describe("submitting a run while its thread's active run is in step two", () => {
  const all = ["one", "two", "three"];
  test.each([
    ["enqueue", "succeeded", ["a", ...all, "b", ...all]],
    ["interrupt", "cancelled", ["a", "one", "b", ...all]],
    ["rollback", "cancelled", ["before", "b", ...all]],
  ] as const)("%s", async (whenBusy, first, expected) => {
    const stage = slow();
    await stage.worker("w0");
    const runs = new RunsService(stage.lead().coordinator);
    const before = whenBusy === "rollback" ? ["before"] : [];
    if (before.length > 0) {
      await stage.do(runs.submit({ graph: "steps", threadId: "t", runId: "0" }));
      await stage.do(runs.wait("0"));
      await stage.do(runs.updateState({ threadId: "t", values: { log: { __overwrite__: before } }, asNode: "three" }));
    }
    await stage.do(runs.submit(asked("a")));
    await stage.do(stage.sim.sleep(140));
    await stage.do(runs.submit(asked("b", whenBusy)));
    expect(await log(stage, "b")).toEqual({ status: "succeeded", log: expected });
    expect(stage.record("a").status).toBe(first);
  });
});

test("keeps the writes of an interrupted superstep's finished tasks", async () => {
  const ran: string[] = [];
  const stage: TestCluster = new TestCluster(
    new StateGraph({ log: listChannel() })
      .addNode("quick", () => {
        ran.push("quick");
        return { log: ["quick"] };
      })
      .addNode("slow", async () => {
        ran.push("slow");
        await stage.sim.sleep(ran.length < 3 ? 60_000 : 1);
        return { log: ["slow"] };
      })
      .addEdge(START, "quick")
      .addEdge(START, "slow")
      .plan({ name: "steps" }),
  );
  await stage.worker("w0");
  const runs = new RunsService(stage.lead().coordinator);
  await stage.do(runs.submit(asked("a")));
  await stage.do(stage.sim.sleep(100));
  await stage.do(runs.submit(asked("b", "interrupt")));
  expect(await log(stage, "b")).toEqual({ status: "succeeded", log: ["a", "quick", "b", "quick", "slow"] });
  expect(ran).toEqual(["quick", "slow", "quick", "slow"]);
});

test("a resume with rollback replaces the previous resume value and undoes its effects", async () => {
  const stage: TestCluster = new TestCluster(
    new StateGraph({ log: listChannel() })
      .addNode("ask", (_state, ctx) => ({ log: [`ask ${ctx.interrupt("first?")} ${ctx.interrupt("second?")}`] }))
      .addNode("work", async () => {
        await stage.sim.sleep(500);
        return { log: ["work"] };
      })
      .addEdge(START, "ask")
      .addEdge("ask", "work")
      .plan({ name: "steps" }),
  );
  await stage.worker("w0");
  const runs = new RunsService(stage.lead().coordinator);
  const answer = async (runId: string, text: string, whenBusy?: WhenBusy) =>
    await stage.do(runs.resume({ threadId: "t", runId, answer: text, ...(whenBusy ? { whenBusy } : {}) }));
  await stage.do(runs.submit(asked("a")));
  await stage.do(runs.wait("a"));
  await answer("b", "1");
  await stage.do(runs.wait("b"));
  await answer("c", "2");
  await stage.do(stage.sim.sleep(60));
  await answer("d", "zwei", "rollback");
  expect(await log(stage, "d")).toEqual({ status: "succeeded", log: ["a", "ask 1 zwei", "work"] });
});

/** Submits to each coordinator in turn until one responds, like a client with failover. */
async function submit(stage: TestCluster, services: readonly RunsService[], request: SubmitRequest): Promise<void> {
  for (let turn = 0; ; turn++) {
    const patience = stage.sim.sleep(5_000).then(() => undefined);
    const answer = services[turn % services.length]!.submit(request).catch(() => undefined);
    if (await Promise.race([answer, patience])) return;
    await stage.sim.sleep(10);
  }
}

test("a coordinator that adopts a rollback run cancels the run ahead of it", async () => {
  const stage: TestCluster = new TestCluster(
    stepsGraph((_name, ctx) => stage.sim.sleep(ctx.runId === "a" ? 1_000_000 : 10)),
  );
  await stage.worker("w0");
  const [first, second] = [stage.lead(), stage.lead()];
  await stage.do(new RunsService(second.coordinator).submit(asked("a")));
  await stage.do(stage.sim.sleep(100));
  let admitted = false;
  stage.world.onCall = (proc, key) => {
    if (proc !== first.proc) return;
    // The coordinator dies at its first store call after the admission.
    if (admitted) proc.kill();
    admitted ||= key === "admit";
  };
  void new RunsService(first.coordinator).submit(asked("b", "rollback"));
  await stage.until(() => stage.world.store.runs.has("b"));
  expect(await log(stage, "b")).toEqual({ status: "succeeded", log: ["b", "one", "two", "three"] });
  expect(first.proc.alive).toBe(false);
});

const folder = mkdtempSync(join(tmpdir(), "multitask-"));
const open: Saver[] = [];
afterEach(async () => {
  for (const saver of open.splice(0)) await saver.close();
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

/** Switches the cluster's store to a SQLite file. */
function onDisk(stage: TestCluster, name: string): void {
  stage.world.open = () => {
    const saver = new SqliteSaver({ path: join(folder, `${name}.db`), synchronous: "normal" });
    open.push(saver);
    return saver;
  };
}

test.each([
  ["memory", "interrupt", 60],
  ["memory", "rollback", 60],
  ["sqlite", "interrupt", 12],
  ["sqlite", "rollback", 12],
] as const)("%s: %s stays correct when the coordinator and a worker crash", async (store, whenBusy, seeds) => {
  const seen = { cancelled: 0, succeeded: 0 };
  for (let seed = 1; seed <= seeds; seed++) {
    const random = generator(seed);
    const stage = slow();
    if (store === "sqlite") onDisk(stage, `${whenBusy}-${seed}`);
    const workers = [await stage.worker("w0"), await stage.worker("w1"), await stage.worker("w2")];
    const leads = [stage.lead(), stage.lead()];
    const services = leads.map(({ coordinator }) => new RunsService(coordinator));
    await stage.do(submit(stage, services, asked("a")));
    // The coordinator and a worker die at random times shortly after the second submit.
    const atMs = random() * 300;
    stage.sim.after(atMs + random() * 40, () => leads[0]!.proc.kill());
    stage.sim.after(atMs + random() * 60, () => {
      workers.find(({ worker }) => worker.active > 0)?.proc.kill();
      stage.cut();
    });
    await stage.do(stage.sim.sleep(atMs));
    await stage.do(submit(stage, services, asked("b", whenBusy)));
    const end = await log(stage, "b");
    const { status: first } = await stage.do(services[1]!.get("a"));
    expect(end.status, `seed ${seed}`).toBe("succeeded");
    const own = ["b", "one", "two", "three"];
    const before = end.log.slice(0, -own.length);
    expect(end.log.slice(-own.length), `seed ${seed}`).toEqual(own);
    const whole = ["a", "one", "two", "three"];
    if (first === "succeeded") expect(before, `seed ${seed}`).toEqual(whole);
    else if (whenBusy === "rollback") expect(before, `seed ${seed}`).toEqual([]);
    else expect(before, `seed ${seed}`).toEqual(whole.slice(0, before.length));
    expect(stage.sim.problems, `seed ${seed}`).toEqual([]);
    seen[first as keyof typeof seen]++;
  }
  expect(seen.cancelled).toBeGreaterThan(seeds / 3);
});
