/** Tests residency-aware placement with real worker processes. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { until } from "../../support/wait.ts";
import { gated, relay } from "./graphs.ts";
import { bindGraph } from "./support/bind-graph.ts";
import { Cluster, storeKinds } from "./support/cluster.ts";
import { cleanVerdict } from "./support/durability-checker.ts";

const eu = "eu-west-1";
const residency = { regions: [eu] };
const input = { rounds: 1, width: 2, ms: 10 };

test.concurrent.each(storeKinds)(
  "%s: executes a run only in its allowed regions and queues it while they have no worker",
  async (kind) => {
    await using cluster = await Cluster.open(kind, { region: eu });
    const [inside, outside, unknown] = await Promise.all([
      cluster.startWorker({ region: eu }),
      cluster.startWorker({ region: "us-east-1" }),
      cluster.startWorker(),
    ]);
    const coordinator = cluster.coordinator([inside.address, outside.address, unknown.address], { region: eu });
    await cluster.ready(coordinator, 3);
    const graph = bindGraph(relay, coordinator, cluster.saver);
    const runToEnd = async (runId: string, rule: object) => {
      const handle = await graph.start(input, { threadId: `t-${runId}`, runId, ...rule }, []);
      cluster.accepted.push(runId);
      return (await handle.end).status;
    };

    const restricted = Array.from({ length: 12 }, (_, n) => runToEnd(`eu${n}`, { residency }));
    const unrestricted = Array.from({ length: 12 }, (_, n) => runToEnd(`any${n}`, {}));
    expect(new Set(await Promise.all([...restricted, ...unrestricted]))).toEqual(new Set(["succeeded"]));
    const pidsOf = (prefix: string) =>
      new Set(cluster.starts().flatMap(({ runId, pid }) => (runId.startsWith(prefix) ? [pid] : [])));
    expect(pidsOf("eu")).toEqual(new Set([inside.pid]));
    for (const { pid } of [outside, unknown]) expect(pidsOf("any")).toContain(pid);

    // A rule that this cluster cannot satisfy is rejected at admission.
    const nowhere = { threadId: "t", runId: "nowhere", residency: { regions: ["ap-south-1"] } };
    await expect(graph.start(input, nowhere, [])).rejects.toMatchObject({
      code: "ResidencyViolation",
      details: { filter: "residency" },
    });
    expect(await cluster.saver.getRun("nowhere")).toBeUndefined();

    // When the region loses its only worker, the run must wait although other regions have free slots.
    const gate = join(cluster.folder, "gate");
    const slow = bindGraph(gated, coordinator, cluster.saver);
    const handle = await slow.start({ gate }, { threadId: "t-slow", runId: "slow", residency }, []);
    cluster.accepted.push("slow");
    await until(() => cluster.starts("slow").some(({ node }) => node === "long"), { what: "the blocking step" });
    await inside.child.kill();
    await until(async () => (await cluster.saver.getRun("slow"))!.state.attempt === 2, { what: "the hand-off" });
    writeFileSync(gate, "");
    expect(await runToEnd("later", {})).toBe("succeeded");
    expect(await cluster.saver.getRun("slow")).toMatchObject({ state: { status: "queued", attempt: 2 } });
    expect(coordinator.queueDepth).toBe(1);
    const replacement = await cluster.startWorker({ listen: inside.address, region: eu });
    expect(await handle.end).toMatchObject({ status: "succeeded" });
    expect(cluster.starts("slow").map(({ pid }) => pid)).toEqual([
      inside.pid,
      inside.pid,
      replacement.pid,
      replacement.pid,
    ]);
    expect(await cluster.verdict()).toMatchObject(cleanVerdict(26));
  },
);

test.concurrent.each(storeKinds)("%s: rejects a run with a residency rule if the store has no region", async (kind) => {
  await using cluster = await Cluster.open(kind);
  const worker = await cluster.startWorker({ region: eu });
  const coordinator = cluster.coordinator([worker.address], { region: eu });
  await cluster.ready(coordinator, 1);
  const graph = bindGraph(relay, coordinator, cluster.saver);
  const rejected = graph.start(input, { threadId: "t", runId: "r", residency }, []);
  await expect(rejected).rejects.toMatchObject({ code: "ResidencyViolation" });
  expect(await cluster.saver.getRun("r")).toBeUndefined();
  expect(cluster.starts()).toEqual([]);
});
