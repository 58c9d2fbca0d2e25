/** A deploy kills the process of a run. The same changes let the run continue, with and without a cluster. */
import { describe, expect, test } from "vitest";
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import { LocalRunner } from "../../../../src/engine/local/local-runner.ts";
import { Annotation, type CompileOptions, START, StateGraph } from "../../../../src/mod.ts";
import { currentGraph } from "../../../../src/run/run-record.ts";
import { readCatalog } from "../../../../src/run/versions/graph-version-catalog.ts";
import { listGraphs } from "../../../../src/server/runs-service/operations/list-graphs.ts";
import { SimProcess } from "../../../simulation/cluster/simulated-cluster.ts";
import { listChannel, TestCluster } from "../../../unit/cluster/test-cluster.ts";

interface Version extends Pick<CompileOptions, "version" | "versionSalt" | "migrate"> {
  /** The nodes, in the order in which they run. */
  readonly nodes?: string;
  readonly channels?: Record<string, ReturnType<typeof listChannel> | ReturnType<typeof Annotation<string[]>>>;
}

interface DeployCase {
  readonly change: string;
  /** The old process is killed in the node "answer". */
  readonly from?: Version;
  readonly to: Version;
  /** The nodes that the new version executes for the old run. Absent if the run cannot move. */
  readonly continues?: string;
}

const cases: readonly DeployCase[] = [
  { change: "nothing", to: {}, continues: "answer" },
  { change: "an added node", to: { nodes: "lookup answer audit" }, continues: "answer audit" },
  { change: "a node inserted earlier", to: { nodes: "lookup check answer" }, continues: "answer" },
  { change: "an added channel", to: { channels: { notes: listChannel() } }, continues: "answer" },
  { change: "changed edges", to: { nodes: "answer lookup" }, continues: "answer lookup" },
  { change: "a removed node, with migrate", to: { nodes: "answer", migrate: (state) => state }, continues: "answer" },
  { change: "a removed node", to: { nodes: "answer" } },
  { change: "a renamed node", to: { nodes: "lookup reply" } },
  { change: "a removed channel", from: { channels: { notes: listChannel() } }, to: {} },
  {
    change: "another kind of channel",
    from: { channels: { notes: listChannel() } },
    to: { channels: { notes: Annotation<string[]>() } },
  },
  { change: "a new versionSalt", to: { versionSalt: "2" } },
  { change: "an added node and a new versionSalt", to: { nodes: "lookup answer audit", versionSalt: "2" } },
];

/** Deploys versions of one graph on a simulated store. Each deploy kills the processes of the one before. */
class Deployment {
  readonly cluster: TestCluster;
  /** The nodes that have finished since the last deploy. */
  finished: string[] = [];
  readonly #mode: "cluster" | "local";
  #processes: SimProcess[] = [];
  #hangsAt: string | undefined;
  #isHanging = false;

  constructor(mode: "cluster" | "local") {
    this.#mode = mode;
    this.cluster = new TestCluster(this.build({}));
    const { world } = this.cluster;
    const open = world.open.bind(world);
    world.open = () => Object.assign(open(), { shared: true });
  }

  build({ nodes = "lookup answer", channels, ...options }: Version): Plan {
    const builder = new StateGraph({ log: listChannel(), ...channels });
    let previous: string = START;
    for (const name of nodes.split(" ")) {
      builder.addNode(name, async () => {
        this.#isHanging = name === this.#hangsAt;
        if (this.#isHanging) await new Promise(() => {});
        this.finished.push(name);
        return { log: [name] };
      });
      builder.addEdge(previous as never, name as never);
      previous = name;
    }
    return builder.plan({ name: "steps", ...options });
  }

  /** Starts a run on thread "t" with the new version. With `hangsAt`, returns once some run is stuck in that node. */
  async deployAndRun(version: Version, runId: string, hangsAt?: string) {
    const { cluster } = this;
    this.kill();
    [this.finished, this.#hangsAt, this.#isHanging] = [[], hangsAt, false];
    const plan = this.build(version);
    const runner = await this.#start(plan, runId);
    const graph = { name: plan.name, version: plan.version };
    const handle = await cluster.settle(runner.start(cluster.request({ runId, graph })));
    await cluster.until(() => this.#isHanging || ["succeeded", "failed"].includes(cluster.runState(runId).status));
    return { plan, handle };
  }

  kill(): void {
    for (const proc of this.#processes.splice(0)) proc.alive = false;
    this.cluster.cutLinks();
  }

  async #start(plan: Plan, name: string) {
    const { cluster } = this;
    if (this.#mode === "local") {
      const proc = new SimProcess(cluster.sim, name);
      this.#processes = [proc];
      return new LocalRunner({ plan, saver: cluster.world.saver(proc), ports: proc.ports });
    }
    const worker = await cluster.addWorker(name, { graphs: [plan] });
    const { coordinator, proc } = cluster.addCoordinator({ workers: [name] });
    this.#processes = [worker.proc, proc];
    return coordinator;
  }
}

describe.each(["cluster", "local"] as const)("%s", (mode) => {
  test.each(cases)("a deploy with $change", async ({ from = {}, to, continues }) => {
    const deployment = new Deployment(mode);
    const { cluster } = deployment;
    await deployment.deployAndRun(from, "old", "answer");
    const { plan } = await deployment.deployAndRun(to, "new");

    if (continues === undefined) {
      expect(deployment.finished).toEqual([]);
      expect(cluster.runState("old").outcome).toBeNull();
      // A cluster keeps the new run until a worker of the old version returns.
      if (mode === "local") expect(cluster.runState("new").outcome?.error?.code).toBe("FailedPrecondition");
      else expect(cluster.runState("new").status).toBe("queued");
      return;
    }
    expect(deployment.finished.join(" ")).toBe(`${continues} ${to.nodes ?? "lookup answer"}`);
    expect([cluster.runState("old").status, cluster.runState("new").status]).toEqual(["succeeded", "succeeded"]);
    if (!to.migrate) expect(currentGraph(cluster.world.store.runs.get("old")!).version).toBe(plan.version);
  });

  test.each([
    { killedIn: "answer", status: "succeeded" },
    { killedIn: "audit", status: expect.stringMatching(/queued|running/) },
  ])("a rollback of an added node, with the run in $killedIn", async ({ killedIn, status }) => {
    const deployment = new Deployment(mode);
    await deployment.deployAndRun({}, "first");
    await deployment.deployAndRun({ nodes: "lookup answer audit" }, "old", killedIn);
    await deployment.deployAndRun({}, "new");
    expect(deployment.cluster.runState("old").status).toEqual(status);
  });
});

describe("without a cluster", () => {
  const nodes = "lookup answer audit";

  test.each([
    [{ version: "1" }, { version: "2", nodes }],
    [{}, { version: "2", nodes }],
    [{ version: "1" }, { nodes }],
  ])("a run does not move from %j to %j", async (from, to) => {
    const deployment = new Deployment("local");
    await deployment.deployAndRun(from, "old", "answer");
    await deployment.deployAndRun(to, "new");
    expect(deployment.cluster.runState("new").outcome?.error?.code).toBe("FailedPrecondition");
  });

  test("a run does not move from a version whose structure is not recorded", async () => {
    const deployment = new Deployment("local");
    await deployment.deployAndRun({}, "old", "answer");
    const saver = deployment.cluster.world.open();
    for (const { key, version } of await saver.listDocuments({ prefix: "graph/", limit: 10 }))
      await saver.deleteDocument(key, version);
    await deployment.deployAndRun({ nodes }, "new");
    expect(deployment.cluster.runState("new").outcome?.error?.code).toBe("FailedPrecondition");
  });

  test.each([
    { last: { nodes: `${nodes} archive` }, status: "succeeded" },
    { last: { nodes, versionSalt: "2" }, status: "failed" },
  ])("a run that has moved once is judged again by the next deploy: $status", async ({ last, status }) => {
    const deployment = new Deployment("local");
    await deployment.deployAndRun({}, "old", "answer");
    await deployment.deployAndRun({ nodes }, "second", "audit");
    await deployment.deployAndRun(last, "new");
    expect(deployment.cluster.runState("new").status).toBe(status);
  });

  test("the run of a live process stays on its version", async () => {
    const deployment = new Deployment("local");
    await deployment.deployAndRun({}, "old", "answer");
    deployment.kill = () => {};
    await deployment.deployAndRun({ nodes }, "new");
    expect(deployment.cluster.runState("old")).toMatchObject({ status: "running", attempt: 1 });
    expect(deployment.cluster.runState("new").status).toBe("queued");
  });

  test("a graph does not count as deployed for a cluster on the same store", async () => {
    const deployment = new Deployment("local");
    await deployment.deployAndRun({}, "old");
    const saver = deployment.cluster.world.open();
    expect([await readCatalog(saver, "steps"), await listGraphs(saver)]).toEqual([[], []]);
  });
});
