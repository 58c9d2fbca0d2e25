/** Kills a process at each of its store calls in turn, and checks the run's audit record, in virtual time. */
import { expect, test } from "vitest";
import { MemorySaver } from "../../../src/checkpoint/memory/memory-saver.ts";
import { auditRun } from "../../../src/residency/audit/audit-runs.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

const region = "eu-west-1";
const callsMax = 200;

/** Kills the victim at its `nth` store call and audits the run. Returns true if the run ended before that call. */
async function endsThoughKilled(victim: "worker" | "coordinator", nth: number): Promise<boolean> {
  const stage = new TestCluster(stepsGraph(() => {}));
  const open = () => new MemorySaver({ store: stage.world.store, region });
  stage.world.open = () => Object.assign(open(), { shared: true });
  const request = stage.request({ context: { residency: { regions: [region] } } });
  const first = await stage.worker("first", { region });
  const lead = stage.lead({ region });
  await stage.do(lead.coordinator.connect());
  const { proc } = victim === "worker" ? first : lead;
  let calls = 0;
  stage.world.onCall = (caller) => {
    if (caller === proc && calls++ === nth) proc.kill();
  };
  lead.coordinator
    .start(request)
    .then(({ end }) => end)
    .catch(() => undefined);
  const isOver = () => stage.world.store.runs.get("r")?.state.status === "succeeded";
  await stage.until(() => isOver() || !proc.alive, 5_000);
  const survived = proc.alive;
  if (!survived) {
    stage.cut();
    await stage.worker("second", { region });
    // A caller that got no acknowledgement submits again.
    const next = victim === "worker" ? lead.coordinator : stage.lead({ region }).coordinator;
    next.addWorker("second");
    const again = await stage.do(next.start(request));
    expect((await stage.do(again.end)).status).toBe("succeeded");
  }
  await stage.until(() => false, 100);
  const finding = await auditRun(open(), "r");
  expect(finding, `killed at call ${nth}`).toMatchObject({ status: "succeeded", problems: [] });
  return survived;
}

test.each(["worker", "coordinator"] as const)(
  "the audit record stays complete when the %s is killed at any store call",
  async (victim) => {
    let nth = 0;
    while (!(await endsThoughKilled(victim, nth))) {
      nth++;
      expect(nth).toBeLessThan(callsMax);
    }
    expect(nth).toBeGreaterThan(5);
  },
);
