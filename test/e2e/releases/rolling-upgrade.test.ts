/** Follows the changelog's upgrade steps from the previous npm package under traffic, and then its rollback. Only long runs include workers. */
import { expect, onTestFailed, test, vi } from "vitest";
import { replayable, sampled } from "../../support/seed.ts";
import { appModule, createDeployment, type Deployment, timeoutMs } from "./shop-deployment.ts";
import { kinds, Traffic } from "./shop-traffic.ts";

test.each(
  sampled([
    ["two app replicas", []],
    ["backends with a Deno and a Bun worker", ["deno", "bun"]],
  ] as const),
)(
  "replacing %s loses no run and repeats no finished task",
  (_, workerRuntimes) =>
    replayable(async (random) => {
      const deployment = await createDeployment(workerRuntimes, {
        takeoverMs: 3_000,
        isPacked: workerRuntimes.length === 0,
      });
      using traffic = new Traffic(deployment, random);
      onTestFailed(() => console.error(JSON.stringify([...traffic.open]), deployment.logs()));

      await upgrade(deployment, traffic);
      await rollBackAndReturn(deployment, traffic);

      expectEachStepOnce(deployment, traffic);
      expectNoOverlappingSyncs(deployment);
      await expectEachTickOnce(deployment, traffic);
    }),
  // The first run builds the previous release.
  6 * timeoutMs,
);

async function upgrade(deployment: Deployment, traffic: Traffic): Promise<void> {
  const { backends, workers, replace, runCommand } = deployment;
  let isUpgraded = false;
  await traffic.waitToBegin(traffic.startEach(() => isUpgraded));
  expect(await runCommand("agentmatic", "check", appModule)).toMatchObject({ code: 0 });
  expect(await runCommand("agentmatic-worker", "--migrate")).toMatchObject({ code: 0 });
  const order = [...workers.slice(0, 1), ...backends, ...workers.slice(1)];
  for (const slot of order) {
    // Each signal meets the newest runs in their first tasks and sleeps.
    await traffic.waitToBegin(traffic.startEach());
    await replace(slot, "current", slot === order.at(-1) ? "SIGKILL" : "SIGTERM");
    if (slot !== order.at(-1)) await traffic.waitToSucceed([...traffic.startEach(), ...traffic.startEach()]);
  }
  expect(await runCommand("agentmatic-worker", "--migrate", "--finish")).toMatchObject({ code: 0 });
  isUpgraded = true;
  await traffic.waitToSucceed([...traffic.open.keys()]);
}

async function rollBackAndReturn({ backends, workers, replace }: Deployment, traffic: Traffic): Promise<void> {
  let isRolledBack = false;
  const stranded = traffic.startEach(() => isRolledBack, ["order", "agent", "job"]);
  await traffic.waitToBegin(stranded);
  for (const slot of [...workers, ...backends]) await replace(slot, "previous");
  isRolledBack = true;
  await traffic.waitToSucceed(traffic.startEach());
  expect([...traffic.open.keys()]).toEqual(stranded);

  await Promise.all([backends[0]!, ...workers.slice(0, 1)].map((slot) => replace(slot, "current")));
  await traffic.waitToSucceed(stranded);
  const { lines } = await traffic.call("getLog", { runId: stranded[2] }, backends.slice(0, 1));
  expect(lines.map(({ message }) => message)).toEqual(["Started", "Saving"]);
}

/** Of the ticks that a slow replica has missed, only one gets a run. */
async function expectEachTickOnce(deployment: Deployment, traffic: Traffic): Promise<void> {
  const { runs } = await traffic.call("searchRuns", { graph: "report", limit: 100 });
  const listReports = () => deployment.finishedTasks().flatMap(({ run, step }) => (step === "report" ? run : []));
  expect(runs.length).toBeGreaterThan(5);
  await vi.waitFor(() => expect(listReports()).toEqual(expect.arrayContaining(runs.map(({ runId }) => runId))), {
    timeout: timeoutMs,
  });
  expect(listReports()).toEqual([...new Set(listReports())]);
}

function expectNoOverlappingSyncs(deployment: Deployment): void {
  const runs = deployment.finishedTasks().flatMap(({ run }) => (run.startsWith("sync") ? [run] : []));
  expect(runs).toEqual([...new Set(runs)].flatMap((run) => [run, run]));
}

function expectEachStepOnce(deployment: Deployment, { succeeded }: Traffic): void {
  const byRun = Map.groupBy(deployment.finishedTasks(), ({ run }) => run);
  for (const { kind, run, output } of succeeded) {
    expect(output, run).toMatchObject(kinds[kind].output);
    const finished = byRun.get(run)!;
    expect(
      finished.map(({ step }) => step),
      JSON.stringify(byRun.get(run)),
    ).toEqual(kinds[kind].steps);
  }
}
