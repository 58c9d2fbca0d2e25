/** Replicas of the previous release and of this one take jobs for the same keys and limit, and are killed at random. */
import { expect, onTestFailed, test } from "vitest";
import { isLong, replayable } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { createDeployment, timeoutMs } from "./shop-deployment.ts";
import { Traffic } from "./shop-traffic.ts";

/** As in `shop-app.ts`. */
const [accounts, limit] = [["a", "b", "c"], 2];

test(
  "no job is lost, repeated, overlapped or reordered",
  () =>
    replayable(async (random) => {
      const deployment = await createDeployment([], { takeoverMs: 1_500 });
      const { backends, replace, runCommand } = deployment;
      using traffic = new Traffic(deployment, random);
      onTestFailed(() =>
        console.error(
          JSON.stringify(
            deployment
              .effects()
              .filter(isTransfer)
              .map(({ run, step, process }) => [run, step, process]),
          ),
          deployment.logs(),
        ),
      );
      const listEffects = () => deployment.effects().filter(isTransfer);
      const submitted: { run: string; release: string }[] = [];
      const submitToEach = async () => {
        for (const backend of backends)
          for (const account of accounts) {
            const run = `${account}-${submitted.length}`;
            await traffic.call("submit", { graph: "transfer", runId: run, input: run }, [backend]);
            submitted.push({ run, release: releaseOf(backend.label!) });
          }
      };
      const hasEnded = ({ run }: { run: string }) =>
        listEffects().some((each) => each.run === run && each.step === "credit");
      const waitForEffects = (count: number) => {
        const wanted = listEffects().length + count;
        // If the jobs have kept up with the submissions, fewer than `count` effects are left.
        const hasProgressed = () => listEffects().length >= wanted || submitted.every(hasEnded);
        return until(hasProgressed, { what: "the jobs to continue", timeoutMs });
      };

      await submitToEach();
      await replace(backends[0]!, "current", "SIGKILL");
      for (let round = 0; round < (isLong ? 12 : 2); round++) {
        await submitToEach();
        await waitForEffects(1 + Math.floor(random() * 8));
        await replace(backends[round % 2]!, round % 2 === 0 ? "current" : "previous", "SIGKILL");
      }
      await submitToEach();
      await waitForEffects(4);
      await replace(backends[1]!, "current", "SIGKILL");
      expect(await runCommand("agentmatic-worker", "--migrate", "--finish")).toMatchObject({ code: 0 });
      await submitToEach();
      await until(() => submitted.every(hasEnded), { what: "every job to end", timeoutMs: 2 * timeoutMs });
      for (const { run } of submitted) expect((await traffic.call("wait", run)).run.status).toBe("succeeded");

      const effects = deployment.finishedTasks().filter(isTransfer);
      for (const account of accounts) {
        const own = effects.filter(({ run }) => run.startsWith(account));
        const order = [...new Set(own.map(({ run }) => run))];
        expect(own.map(({ run, step }) => `${run} ${step}`)).toEqual(
          order.flatMap((run) => [`${run} debit`, `${run} credit`]),
        );
        // Runs that different releases have accepted may swap places.
        for (const release of ["previous", "current"]) {
          const accepted = submitted
            .filter((each) => each.release === release && order.includes(each.run))
            .map(({ run }) => run);
          expect(order.filter((run) => accepted.includes(run))).toEqual(accepted);
        }
      }
      let running = 0;
      for (const { step } of effects) {
        running += step === "debit" ? 1 : -1;
        expect(running).toBeLessThanOrEqual(limit);
      }
      const lined = new Set(submitted.flatMap(({ run, release }) => (release === "current" ? run : [])));
      expect(listEffects().filter(({ run, process }) => lined.has(run) && releaseOf(process) === "previous")).toEqual(
        [],
      );
    }),
  6 * timeoutMs,
);

function isTransfer({ step }: { step: string }): boolean {
  return step === "debit" || step === "credit";
}

function releaseOf(label: string): string {
  return label.split(" ")[0]!;
}
