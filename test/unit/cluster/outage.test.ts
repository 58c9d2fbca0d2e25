/** What coordinator and workers make of a store that fails some of their calls, in virtual time. */
import { expect, test } from "vitest";
import { overriding } from "../../../adapters/_shared/overriding.ts";
import type { Saver } from "../../../src/checkpoint/saver.ts";
import { AgentmaticError, type ErrorCode } from "../../../src/errors.ts";
import { encodeValue } from "../../../src/mod.ts";
import type { NewRun } from "../../../src/run/link.ts";
import { RunsService } from "../../../src/service/runs-service.ts";
import { Stage, steps } from "./stage.ts";

const calls = ["admit", "claim", "renew", "commit", "getRun", "updateRun"] as const;
type Fault = (proc: string, call: (typeof calls)[number], given: readonly unknown[]) => ErrorCode | false;

/** With a store that refuses what `fault` says. `at` is called in each step. */
function staged(fault: Fault, at: (stage: Stage, runId: string) => unknown = () => undefined): Stage {
  const stage: Stage = new Stage(steps((_, { runId }) => at(stage, runId)));
  const saverOf = stage.world.saver.bind(stage.world);
  stage.world.saver = (proc) => {
    const saver = saverOf(proc);
    const failing = calls.map((call) => [
      call,
      async (...given: never[]) => {
        const code = fault(proc.name, call, given);
        if (code) throw new AgentmaticError(code, "not now");
        return await (saver[call] as (...given: never[]) => unknown)(...given);
      },
    ]);
    return overriding<Saver>(saver, Object.fromEntries(failing));
  };
  return stage;
}

function once(wanted: string, code: ErrorCode = "Unavailable"): Fault {
  let left = 1;
  return (_, call) => call === wanted && left-- > 0 && code;
}

test.each([
  ["", 0],
  [", also after all were without it", 5_000],
])("a worker without its store keeps no run from one that has more to do%s", async (_, allMs) => {
  let fromMs = Number.POSITIVE_INFINITY;
  const stage = staged(
    (proc, call) =>
      call === "claim" &&
      stage.sim.nowMs >= fromMs &&
      (proc === "cut" || stage.sim.nowMs < fromMs + allMs) &&
      "Unavailable",
    ({ sim }, runId) => runId === "long" && sim.sleep(1e7),
  );
  await stage.worker("well");
  const { coordinator } = stage.lead();
  await stage.do(coordinator.start(stage.request({ runId: "long", threadId: "long" })));
  await stage.worker("cut");
  coordinator.addWorker("cut");
  await stage.until(() => false, 2_000);
  fromMs = stage.sim.nowMs;
  await stage.do(coordinator.start(stage.request()));
  expect(await stage.until(() => stage.record().status === "succeeded", allMs + 10_000)).toBe(true);
});

test.each(["Unauthenticated", "PermissionDenied"] as const)("P14 40 s of %s are no poison", async (code) => {
  const stage = staged((_, call) => call === "commit" && stage.sim.nowMs < 40_000 && code);
  await stage.worker("w");
  const { end } = await stage.do(stage.lead().coordinator.start(stage.request({ maxAttempts: 1 })));
  expect(await stage.do(end, 120_000)).toMatchObject({ status: "succeeded" });
});

test("a schedule's run is started later where the password was refused", async () => {
  const stage = staged(once("admit", "Unauthenticated"));
  await stage.worker("w");
  const service = new RunsService(stage.lead().coordinator);
  service.tend();
  await stage.do(service.putSchedule({ scheduleId: "s", atMs: 5_000, run: { graph: "steps" } }));
  expect(await stage.until(() => stage.world.store.runs.size === 1)).toBe(true);
});

test("a caller's abort outlasts the store's outage", async () => {
  let untilMs = 0;
  const stage = staged(
    (proc) => proc === "coordinator" && stage.sim.nowMs < untilMs && "Unavailable",
    ({ sim }) => sim.sleep(30_000),
  );
  await stage.worker("w");
  const cancel = new AbortController();
  const { end } = await stage.do(stage.lead().coordinator.start(stage.request(), cancel.signal));
  await stage.until(() => false, 1_000);
  untilMs = stage.sim.nowMs + 40_000;
  cancel.abort();
  expect(await stage.do(end, 120_000)).toMatchObject({ status: "cancelled" });
});

test("an admission without an answer names its run", async () => {
  const stage = staged(once("admit"));
  await stage.worker("w");
  const start = stage.lead().coordinator.start(stage.request());
  await expect(stage.do(start)).rejects.toMatchObject({ code: "Unavailable", details: { runId: "r" } });
});

test("a worker that was called by itself names the run that it could not begin, and goes on with it", async () => {
  const stage = staged(once("claim"));
  const { worker } = await stage.worker("w");
  const execute = async (runId: string) => {
    const context = { correlationId: "" };
    const run: NewRun = {
      type: "new",
      runId,
      threadId: "t",
      graph: "steps",
      input: {},
      context,
      maxSteps: 0,
      events: [],
    };
    for await (const _frame of worker.endpoint.execute(run, new AbortController().signal));
  };
  const error = (await stage.do(execute("")).catch((thrown: unknown) => thrown)) as AgentmaticError;
  const runId = String(error.details.runId);
  await stage.do(execute(runId));
  expect(stage.record(runId).status).toBe("succeeded");
});

test("a worker that is closed while a lease is in doubt asks no further", async () => {
  let renewals = 0;
  const stage = staged(
    (_, call) => call === "renew" && ++renewals > 0 && "Unavailable",
    ({ sim }) => sim.sleep(3_000),
  );
  const { worker } = await stage.worker("w");
  await stage.do(stage.lead().coordinator.start(stage.request()));
  await stage.until(() => false, 3_500);
  await stage.do(worker.close());
  renewals = 0;
  await stage.until(() => false, 10_000);
  expect(renewals).toBe(0);
});

test.each(["async", "exit"])(
  "under %s a run that the store refused tells of no state that it lacks",
  async (durability) => {
    const stage = staged((_, call, [batch]) => {
      const [commit] = call === "commit" ? (batch as Parameters<Saver["commit"]>[0]) : [];
      return (commit?.checkpoint?.step ?? 0) > 1 && "InvalidArgument";
    });
    await stage.worker("w");
    const request = stage.request({ settings: encodeValue({ durability }) });
    const { end } = await stage.do(stage.lead().coordinator.start(request));
    const { status, checkpointId } = await stage.do(end);
    expect([status, checkpointId]).toEqual(["failed", durability === "async" ? "r.1" : null]);
  },
);
