/** Kills a process at each of its store calls in turn, and checks the run's audit record, in virtual time. */
import { expect, test } from "vitest";
import { auditRun } from "../../../../src/run/residency/audit/audit-runs.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { stepsGraph, TestCluster } from "../test-cluster.ts";

const region = "eu-west-1";
const maxCalls = 200;

/** Kills the victim at its `nth` store call and audits the run. Returns true if the run ended before that call. */
async function killAndAudit(victim: "worker" | "coordinator", nth: number): Promise<boolean> {
  const cluster = new TestCluster(stepsGraph(() => {}));
  const open = () => new MemorySaver({ store: cluster.world.store, region });
  cluster.world.open = () => Object.assign(open(), { shared: true });
  const request = cluster.request({ context: { residency: { regions: [region] } } });
  const first = await cluster.addWorker("first", { region });
  const app = cluster.addCoordinator({ region });
  await cluster.settle(app.coordinator.connect());
  const { proc } = victim === "worker" ? first : app;
  let calls = 0;
  cluster.world.onCall = (caller) => {
    if (caller === proc && calls++ === nth) proc.kill();
  };
  app.coordinator
    .start(request)
    .then(({ end }) => end)
    .catch(() => undefined);
  const hasSucceeded = () => cluster.world.store.runs.get("r")?.state.status === "succeeded";
  await cluster.until(() => hasSucceeded() || !proc.alive, 5_000);
  const survived = proc.alive;
  if (!survived) {
    cluster.cutLinks();
    await cluster.addWorker("second", { region });
    // A caller that got no acknowledgement submits again.
    const next = victim === "worker" ? app.coordinator : cluster.addCoordinator({ region }).coordinator;
    next.addWorker("second");
    const again = await cluster.settle(next.start(request));
    expect((await cluster.settle(again.end)).status).toBe("succeeded");
  }
  await cluster.advance(100);
  const finding = await auditRun(open(), "r");
  expect(finding, `killed at call ${nth}`).toMatchObject({ status: "succeeded", problems: [] });
  return survived;
}

test.each(["worker", "coordinator"] as const)(
  "the audit record stays complete when the %s is killed at any store call",
  async (victim) => {
    let nth = 0;
    while (!(await killAndAudit(victim, nth))) {
      nth++;
      expect(nth).toBeLessThan(maxCalls);
    }
    expect(nth).toBeGreaterThan(5);
  },
);
