/** Follows the changelog's upgrade steps under traffic, and then its rollback. Only long runs roll the workers back. */
import { expect, onTestFailed, test, vi } from "vitest";
import { isLong, replayable } from "../../support/seed.ts";
import type { Effect } from "./shop-app.ts";
import { appModule, createDeployment, type Deployment, timeoutMs } from "./shop-deployment.ts";
import { kinds, Traffic } from "./shop-traffic.ts";

test.each([
  ["two app replicas", []],
  ["backends with a Deno and a Bun worker", ["deno", "bun"]],
] as const)(
  "replacing %s loses no run and repeats no finished task",
  (_, workerRuntimes) =>
    replayable(async (random) => {
      const deployment = await createDeployment(workerRuntimes);
      using traffic = new Traffic(deployment, random);
      onTestFailed(() => console.error(JSON.stringify([...traffic.open]), deployment.logs()));

      await upgrade(deployment, traffic);
      if (isLong || workerRuntimes.length === 0) await rollBackAndReturn(deployment, traffic);

      expectEachStepOnce(deployment, traffic);
      expectNoOverlappingSyncs(deployment);
      await vi.waitFor(() => expectOneRunPerTick(deployment), { timeout: 15_000 });
    }),
  4 * timeoutMs,
);

async function upgrade(deployment: Deployment, traffic: Traffic): Promise<void> {
  const { backends, workers, replace, runCommand } = deployment;
  let isUpgraded = false;
  await traffic.waitToBegin(traffic.startEach(() => isUpgraded));
  expect(await runCommand("agentmatic", "check", appModule)).toMatchObject({ code: 0 });
  expect(await runCommand("agentmatic-worker", "--migrate")).toMatchObject({ code: 0 });
  for (const [first, second] of workers.length > 0 ? [backends, workers] : [backends]) {
    // Each signal meets the newest runs in their first tasks and sleeps.
    await traffic.waitToBegin(traffic.startEach());
    await replace(first!, "current");
    await traffic.waitToSucceed([...traffic.startEach(), ...traffic.startEach(), ...traffic.startEach()]);
    await traffic.waitToBegin(traffic.startEach());
    await replace(second!, "current", second === (workers[1] ?? backends[1]) ? "SIGKILL" : "SIGTERM");
  }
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

/** Omits each task that a kill has cut off: it is its run's last one in that process, and repeats with the same key. */
function listFinishedTasks({ effects, killed }: Deployment): Effect[] {
  return effects().filter(({ run, step, process, key }, index, all) => {
    const next = all.slice(index + 1).find((later) => later.run === run);
    return !(killed.has(process) && next?.step === step && next.key === key && next.process !== process);
  });
}

function expectOneRunPerTick(deployment: Deployment): void {
  const reports = listFinishedTasks(deployment).filter(({ step }) => step === "report");
  const ticks = reports.map(({ run }) => Date.parse(run.split("@")[1]!)).sort();
  expect(ticks).toEqual(ticks.map((_, index) => ticks[0]! + index * 2_000));
}

function expectNoOverlappingSyncs(deployment: Deployment): void {
  const runs = listFinishedTasks(deployment).flatMap(({ run }) => (run.startsWith("sync") ? [run] : []));
  expect(runs).toEqual([...new Set(runs)].flatMap((run) => [run, run]));
}

function expectEachStepOnce(deployment: Deployment, { succeeded }: Traffic): void {
  const byRun = Map.groupBy(listFinishedTasks(deployment), ({ run }) => run);
  for (const { kind, run, output } of succeeded) {
    expect(output, run).toMatchObject(kinds[kind].output);
    const finished = byRun.get(run)!;
    expect(
      finished.map(({ step }) => step),
      JSON.stringify(byRun.get(run)),
    ).toEqual(kinds[kind].steps);
  }
}
