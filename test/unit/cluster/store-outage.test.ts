/** Tests coordinators and workers against a store that fails some calls, in virtual time. */

import { describe, expect, test, vi } from "vitest";
import { RegionBoundary } from "../../../adapters/host/auth/caller-authorization.ts";
import { scopeRunsToTenant } from "../../../src/auth/tenant-isolation.ts";
import type { Saver } from "../../../src/checkpoint/saver.ts";
import { AgentmaticError, type ErrorCode } from "../../../src/errors.ts";
import type { NodeContext } from "../../../src/graph/nodes/node-context.ts";
import { createRunsApp } from "../../../src/http/run-routes.ts";
import { eventStream } from "../../../src/http/server-sent-events.ts";
import { Annotation, END, encodeValue, START, StateGraph } from "../../../src/mod.ts";
import { claimStore } from "../../../src/peer/membership/claim-store.ts";
import { type Ids, systemPorts } from "../../../src/ports.ts";
import { redactedRuns } from "../../../src/residency/cross-zone/redacted-runs.ts";
import type { DataMethod } from "../../../src/run/data-api.ts";
import type { JoinFrame, RunsApi } from "../../../src/run/runs-api.ts";
import type { WorkerEndpoint } from "../../../src/run/worker-protocol.ts";
import { RemoteRunner } from "../../../src/service/remote-runner.ts";
import { RunsService } from "../../../src/service/runs-service.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { SimProcess } from "../../simulation/cluster/simulated-cluster.ts";
import { newRun, stepsGraph, TestCluster } from "./test-cluster.ts";

const calls = ["admit", "claim", "renew", "commit", "getRun", "updateRun", "head", "list", "getDocument"] as const;
type Fault = (proc: string, call: (typeof calls)[number], given: readonly unknown[]) => ErrorCode | false;

/** Creates a cluster whose store calls fail with the code that `fault` returns. Each step calls `onStep`. */
function staged(
  fault: Fault,
  at: (stage: TestCluster, context: NodeContext, name: string) => unknown = () => undefined,
): TestCluster {
  const stage: TestCluster = new TestCluster(stepsGraph((name, context) => at(stage, context, name)));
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
    return overrideMethods<Saver>(saver, Object.fromEntries(failing));
  };
  return stage;
}

function once(wanted: string, code: ErrorCode = "Unavailable"): Fault {
  let left = 1;
  return (_, call) => call === wanted && left-- > 0 && code;
}

/** Executes a run directly on a worker, without a coordinator. */
async function execute({ endpoint }: { readonly endpoint: WorkerEndpoint }, runId: string): Promise<void> {
  for await (const _frame of endpoint.execute(newRun(runId), new AbortController().signal));
}

test.each([
  ["", 0],
  [", also after an outage on all workers", 5_000],
])("prefers a busier worker to one that cannot reach the store%s", async (_, allMs) => {
  let fromMs = Number.POSITIVE_INFINITY;
  const stage = staged(
    (proc, call) =>
      call === "claim" &&
      stage.sim.nowMs >= fromMs &&
      (proc === "cut" || stage.sim.nowMs < fromMs + allMs) &&
      "Unavailable",
    ({ sim }, { runId }) => runId === "long" && sim.sleep(1e7),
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

test.each([
  ["rejected store credentials do not count as failed attempts", "Unauthenticated", { status: "succeeded" }],
  [
    "a lasting lack of write permission dead-letters the run",
    "PermissionDenied",
    { status: "dead", error: { message: expect.stringContaining("PermissionDenied") } },
  ],
] as const)("P14 %s", async (_, code, wanted) => {
  const stage = staged((_, call) => call === "commit" && stage.sim.nowMs < 40_000 && code);
  await stage.worker("w");
  const { end } = await stage.do(stage.lead().coordinator.start(stage.request({ maxAttempts: 1 })));
  expect(await stage.do(end, 120_000)).toMatchObject(wanted);
});

test.each([
  ["claim", 120_000, "succeeded"],
  ["commit", 25_000, "succeeded"],
  ["commit", Number.POSITIVE_INFINITY, "dead"],
] as const)("after unclassified errors in %s for %d ms the run is %s", async (failing, untilMs, status) => {
  const stage = staged((_, call) => call === failing && stage.sim.nowMs < untilMs && "Internal");
  await stage.worker("w");
  const { end } = await stage.do(stage.lead().coordinator.start(stage.request()));
  expect(await stage.do(end, 240_000)).toMatchObject({ status });
});

test.each(["Unauthenticated", "Internal"] as const)(
  "a scheduled run starts later after a store error (%s)",
  async (code) => {
    const stage = staged(once("admit", code));
    await stage.worker("w");
    const service = new RunsService(stage.lead().coordinator);
    service.startBackgroundJobs();
    await stage.do(service.putSchedule({ scheduleId: "s", atMs: 5_000, run: { graph: "steps" } }));
    expect(await stage.until(() => stage.world.store.runs.size === 1)).toBe(true);
  },
);

test("applies a caller's abort after a store outage ends", async () => {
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

test.each(["Unavailable", "Unauthenticated"] as const)("an admission that fails with %s reports the run ID", async (code) => {
  const stage = staged(once("admit", code));
  await stage.worker("w");
  const start = stage.lead().coordinator.start(stage.request());
  await expect(stage.do(start)).rejects.toMatchObject({ code, details: { runId: "r" } });
});

test("a direct call whose claim fails reports a run ID that can be retried", async () => {
  const stage = staged(once("claim"));
  const { worker } = await stage.worker("w");
  const error = (await stage.do(execute(worker, "")).catch((thrown: unknown) => thrown)) as AgentmaticError;
  const runId = String(error.details.runId);
  await stage.do(execute(worker, runId));
  expect(stage.record(runId).status).toBe("succeeded");
});

test("a closed worker stops retrying a failed lease renewal", async () => {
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
  "with %s durability, a run whose commit is rejected reports only a stored checkpoint",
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

test("an admission error reports the run ID without the tenant prefix", async () => {
  const stage = staged(once("admit"));
  await stage.worker("w");
  const { coordinator } = stage.lead();
  const runs = scopeRunsToTenant(new RunsService(coordinator), "acme", coordinator.ports.ids);
  await expect(stage.do(runs.submit({ graph: "steps", runId: "mine" }))).rejects.toMatchObject({
    message: expect.stringContaining("run mine may have"),
    details: { runId: "mine" },
  });
});

test("a remote runner reports the run ID when it can no longer follow the run", async () => {
  let isAway = false;
  const stage = staged((proc, call) => {
    const code = isAway && proc === "coordinator" && "Unavailable";
    isAway ||= call === "admit";
    return code;
  });
  await stage.worker("w");
  const { coordinator } = stage.lead();
  const { saver, ports } = coordinator;
  const runner = new RemoteRunner({ runs: new RunsService(coordinator), saver, ports });
  const { end } = await stage.do(runner.start(stage.request({ events: ["values"] })));
  await expect(stage.do(end)).rejects.toMatchObject({ details: { runId: "r" } });
});

test("a join that fails midway leaves no subscriber that blocks the run", async () => {
  let looks = Number.NEGATIVE_INFINITY;
  const stage = staged(
    (proc, call) => proc === "coordinator" && call === "head" && ++looks === 2 && "Unavailable",
    async ({ sim }, context) => {
      await sim.sleep(1_000);
      for (let word = 0; word < 600; word++) context.stream(word);
    },
  );
  await stage.worker("w");
  const runs = new RunsService(stage.lead().coordinator);
  await stage.do(runs.submit({ graph: "steps", runId: "r" }));
  await stage.until(() => false, 300);
  looks = 0;
  await expect(
    stage.do(
      runs
        .join("r", { events: ["custom"] })
        [Symbol.asyncIterator]()
        .next(),
    ),
  ).rejects.toThrow("not now");
  expect(await stage.until(() => stage.record().status === "succeeded")).toBe(true);
});

test.each([1, 2, 3])("skips no event when a store outage begins at catch-up query %i", async (nth) => {
  for (let cutMs = 100; cutMs <= 1_100; cutMs += 200) {
    let [looks, untilMs] = [Number.NEGATIVE_INFINITY, 0];
    const stage = staged(
      (proc, call) => {
        if (proc !== "coordinator") return false;
        if (call === "list" && ++looks === nth) untilMs = stage.sim.nowMs + 9_000;
        return stage.sim.nowMs < untilMs && "Unavailable";
      },
      ({ sim }, _, name) => sim.sleep(name === "two" ? 1_000 : 20),
    );
    await stage.worker("w");
    const runs = new RunsService(stage.lead().coordinator);
    const events = ["updates"] as const;
    await stage.do(runs.submit({ graph: "steps", runId: "r", events }));
    const told: { node: string; id: string }[] = [];
    const follow = async (): Promise<void> => {
      const after = told.at(-1)?.id;
      try {
        for await (const frame of runs.join("r", { events, ...(after ? { after } : {}) })) {
          if (frame.type !== "end") told.push(frame);
        }
      } catch {
        await stage.sim.sleep(1_000).then(follow);
      }
    };
    const followed = follow();
    await stage.until(() => false, cutMs);
    looks = 0;
    stage.cut();
    await stage.do(followed);
    expect(told.map(({ node }) => node)).toEqual(["one", "two", "three"]);
  }
});

test.each(["Unavailable", "Unauthenticated", "PermissionDenied"] as const)(
  "tells an EventSource client to reconnect while the store fails with %s",
  async (code) => {
    const stage = staged(() => code);
    const app = createRunsApp(new RunsService(stage.lead().coordinator).api);
    const ask = (headers: Record<string, string>) =>
      stage.do(Promise.resolve(app.request("http://localhost/runs/r/events", { headers })));
    const plain = await ask({});
    expect([plain.status, plain.headers.get("www-authenticate")]).toEqual([503, null]);
    for (const [name, value] of Object.entries({ accept: "text/event-stream", "last-event-id": "1.u1" })) {
      const answer = await ask({ [name]: value });
      expect([answer.status, await stage.do(answer.text())]).toEqual([200, "retry: 1000\n\n"]);
    }
  },
);

test("every service call reports rejected store credentials as Unavailable, not Unauthenticated", async () => {
  const stage = staged(() => false);
  await stage.worker("w");
  let isRefusing = false;
  const saver = new Proxy(stage.world.saver(new SimProcess(stage.sim, "service")), {
    get(target, name) {
      const member: unknown = Reflect.get(target, name);
      if (typeof member !== "function") return member;
      return isRefusing ? () => Promise.reject(new AgentmaticError("Unauthenticated", "no")) : member.bind(target);
    },
  });
  const { coordinator } = stage.lead({ saver });
  await stage.do(coordinator.connect());
  isRefusing = true;
  const { api } = new RunsService(coordinator);
  const thread = { threadId: "t" };
  // `workers` does not query the store.
  const all: Record<Exclude<keyof RunsApi, "workers" | DataMethod>, () => Promise<unknown>> = {
    submit: () => api.submit({ graph: "steps" }),
    wait: () => api.wait("r"),
    join: () => api.join("r")[Symbol.asyncIterator]().next(),
    get: () => api.under({ regions: ["eu"] }).get("r"),
    list: () => api.list(),
    cancel: () => api.cancel("r"),
    retry: () => api.retry("r"),
    move: () => api.move("r"),
    resume: () => api.resume(thread),
    getState: () => api.getState(thread),
    getHistory: () => api.getHistory(thread),
    updateState: () => api.updateState({ ...thread, values: {} }),
    fork: () => api.fork(thread),
    threads: () => api.threads(),
    putSchedule: () => api.putSchedule({ scheduleId: "s", atMs: 5_000, run: { graph: "steps" } }),
    deleteSchedule: () => api.deleteSchedule("s"),
    schedules: () => api.schedules(),
  };
  const message = expect.stringContaining("credentials: no");
  const refused = { code: "Unavailable", message, retryAfterMs: 1_000 };
  for (const [name, call] of Object.entries(all)) await expect(stage.do(call()), name).rejects.toMatchObject(refused);
  const seen = new RegionBoundary(saver, coordinator.enforcer).restrictRuns(
    api,
    { resolvedRegion: "eu" },
    coordinator.ports.ids,
  );
  await expect(stage.do(seen.get("r"))).rejects.toMatchObject(refused);
});

test("cancelling an event stream during a store outage causes no unhandled rejection", async () => {
  async function* frames(): AsyncGenerator<JoinFrame> {
    try {
      yield* new Array(100).fill({ type: "event", kind: "custom", id: "" });
    } finally {
      await Promise.reject(new AgentmaticError("Unavailable", "not now"));
    }
  }
  const onUnhandled = vi.fn();
  process.on("unhandledRejection", onUnhandled);
  await eventStream(frames(), systemPorts.timers, () => {}).cancel();
  await new Promise(setImmediate);
  process.off("unhandledRejection", onUnhandled);
  expect(onUnhandled).not.toHaveBeenCalled();
});

/** Starts an endless run whose callers disconnect while every run update fails with `store.code`. */
async function abandoned(...hows: readonly string[]) {
  const store = { code: "Unavailable" as ErrorCode | false, asked: 0 };
  const stage = staged(
    (_, call) => call === "updateRun" && ++store.asked > 0 && store.code,
    ({ sim }) => sim.sleep(1e7),
  );
  await stage.worker("w");
  const log = vi.fn();
  const { coordinator } = stage.lead({ ports: { ...new SimProcess(stage.sim, "logged").ports, logger: { log } } });
  await stage.do(coordinator.start(stage.request()));
  const service = new RunsService(coordinator);
  const { api } = service;
  const [options, signal] = [{ onDisconnect: "cancel" }, AbortSignal.abort()] as const;
  for (const how of hows) {
    const left: Promise<unknown> =
      how === "wait" ? api.wait("r", options, signal) : api.join("r", options, signal)[Symbol.asyncIterator]().next();
    await expect(stage.do(left)).rejects.toMatchObject({ code: "Unavailable" });
  }
  const triesIn = async (ms: number) => {
    const before = store.asked;
    await stage.do(stage.sim.sleep(ms));
    return store.asked - before;
  };
  const logged = () => log.mock.calls.filter(([, text]) => /cancel/i.test(text)).map(([, , ids]) => ids);
  return { stage, store, service, triesIn, logged };
}

test.each(["wait", "join"])("completes the cancel-on-disconnect of a %s once the store recovers", async (how) => {
  const { stage, store, triesIn, logged } = await abandoned(how);
  await triesIn(60_000);
  expect(stage.record().status).toBe("running");
  expect(logged()).toMatchObject([{ runId: "r", code: "Unavailable" }]);
  store.code = false;
  expect(await stage.until(() => stage.record().status === "cancelled", 5_000)).toBe(true);
});

test("retries a cancel-on-disconnect once a second per run, until the service closes", async () => {
  const { service, triesIn } = await abandoned("wait", "join", "wait");
  expect(await triesIn(10_500)).toBe(10);
  service.close();
  expect(await triesIn(10_000)).toBe(0);
});

test("logs and abandons a cancel-on-disconnect after a permanent store error", async () => {
  const { store, triesIn, logged } = await abandoned("wait");
  store.code = "DataLoss";
  expect(await triesIn(10_000)).toBe(1);
  expect(logged()).toMatchObject([{ code: "Unavailable" }, { code: "DataLoss" }]);
});

test.each(["admit", "claim"])("a worker reports rejected store credentials in %s as Unavailable", async (call) => {
  const stage = staged(once(call, "Unauthenticated"));
  const { worker } = await stage.worker("w");
  await expect(stage.do(execute(worker, "r"))).rejects.toMatchObject({ code: "Unavailable", details: { runId: "r" } });
  await stage.do(execute(worker, "r"));
  expect(stage.record().status).toBe("succeeded");
});

const callers: Record<string, (runs: RunsApi, ids: Ids) => RunsApi> = {
  "a caller": (runs) => runs,
  "a tenant": (runs, ids) => scopeRunsToTenant(runs, "acme", ids),
  "an out-of-region caller": (runs) => redactedRuns(runs),
  "an out-of-region tenant": (runs, ids) => scopeRunsToTenant(redactedRuns(runs), "acme", ids),
};

describe.each(Object.entries(callers))("when %s retries with the ID from the error", (_, seenBy) => {
  /** Starts a service with a thread "t". `loseReply` lets a call's admission succeed but drops the store's reply. */
  async function served() {
    const stage = staged(() => false);
    await stage.worker("w");
    const store = stage.world.saver(new SimProcess(stage.sim, "service"));
    let isLost = false;
    const saver = overrideMethods<Saver>(store, {
      async admit(admission) {
        const admitted = await store.admit(admission);
        if (isLost) throw new AgentmaticError("Unavailable", "not now");
        return admitted;
      },
    });
    const { coordinator } = stage.lead({ saver });
    const { api } = new RunsService(coordinator);
    const runs = seenBy(api, coordinator.ports.ids);
    const run = (runId: string) =>
      stage.do(runs.submit({ graph: "steps", runId, threadId: "t" }).then(() => runs.wait(runId)));
    await run("first");
    const cutOff = async (call: () => Promise<unknown>) => {
      isLost = true;
      const error = (await stage.do(call().catch((thrown: unknown) => thrown))) as AgentmaticError;
      isLost = false;
      expect(JSON.stringify([error.message, error.details])).not.toContain("acme");
      return error;
    };
    return { stage, api, runs, run, cutOff };
  }

  test("a submit creates no second run", async () => {
    const { stage, api, runs, cutOff } = await served();
    const request = { graph: "steps", threadId: "t" };
    const runId = String((await cutOff(() => runs.submit(request))).details.runId);
    await stage.do(runs.submit({ ...request, runId }));
    expect((await stage.do(api.list())).runs).toHaveLength(2);
  });

  test("a fork creates no second thread, even if the source has advanced", async () => {
    const { stage, api, runs, run, cutOff } = await served();
    const { message, details } = await cutOff(() => runs.fork({ threadId: "t" }));
    const newThreadId = String(details.newThreadId);
    expect(message.split("; ").slice(1)).toEqual([
      `thread ${newThreadId} may have been made: call again with this newThreadId`,
    ]);
    expect(details.runId).toBeUndefined();
    await run("second");
    expect(await stage.do(runs.fork({ threadId: "t", newThreadId }))).toMatchObject({ threadId: newThreadId });
    expect(await stage.do(api.threads())).toHaveLength(2);
  });
});

test("does not treat a fork with a different thread, checkpoint or residency rule as a retry", async () => {
  const stage = staged(() => false);
  await stage.worker("w");
  const runs = new RunsService(stage.lead().coordinator);
  for (const id of ["a", "b"]) await stage.do(runs.submit({ graph: "steps", runId: id }).then(() => runs.wait(id)));
  await stage.do(runs.fork({ threadId: "a", newThreadId: "n" }));
  const { checkpointId } = (await stage.do(runs.getHistory({ threadId: "a" })))[1]!;
  for (const other of [{ threadId: "b" }, { threadId: "a", checkpointId }])
    await expect(stage.do(runs.fork({ ...other, newThreadId: "n" }))).rejects.toMatchObject({ code: "AlreadyExists" });
  const bound = runs.api.under({ regions: ["eu"] }).fork({ threadId: "a", newThreadId: "n" });
  await expect(stage.do(bound)).rejects.toMatchObject({ code: "ResidencyViolation" });
});

test("an accepted state update reports its run ID when its result cannot be read", async () => {
  const stage = staged(() => false);
  await stage.worker("w");
  const { coordinator } = stage.lead();
  vi.spyOn(coordinator, "join").mockRejectedValue(new AgentmaticError("Unavailable", "not now"));
  const edit = new RunsService(coordinator).updateState({ runId: "e", threadId: "t", graph: "steps", values: {} });
  await expect(stage.do(edit)).rejects.toMatchObject({ code: "Unavailable", details: { runId: "e" } });
});

test.each(["reducer", "router"])("does not report a state update that the graph's %s rejects as an outage", async (part) => {
  const check = (where: string, role: string) => {
    if (where === part && role === "admin") throw new AgentmaticError("PermissionDenied", "not that role");
    return role;
  };
  const role = Annotation<string>({ reducer: (_, next) => check("reducer", next), default: () => "" });
  const graph = new StateGraph({ role })
    .addNode("one", () => ({}))
    .addEdge(START, "one")
    .addConditionalEdges("one", (state) => check("router", state.role) && END);
  const stage = new TestCluster(graph.plan({ name: "roles" }));
  await stage.worker("w");
  const { api } = new RunsService(stage.lead().coordinator);
  const edit = api.updateState({ threadId: "t", graph: "roles", asNode: "one", values: { role: "admin" } });
  await expect(stage.do(edit)).rejects.toMatchObject({ code: "NodeFailed" });
});

test("a bootstrapping peer reports a store timeout and retries", async () => {
  const stage = staged(once("getDocument", "DeadlineExceeded"));
  const { saver: documents, ports } = stage.lead().coordinator;
  const problems: string[] = [];
  const options = { documents, ports, newCluster: false, signal: new AbortController().signal };
  await stage.do(claimStore("a,b,c", { ...options, onProblem: (problem) => problems.push(problem) }));
  expect(problems).toEqual([expect.stringMatching(/store.*DeadlineExceeded/)]);
});

test.each([false, true])("P4 does not mistake a slow store read for an expired lease (request-scoped: %s)", async (requestScoped) => {
  const stage = new TestCluster(stepsGraph(() => stage.sim.sleep(20_000)));
  await stage.worker("w");
  const { coordinator } = stage.lead();
  const runIds = ["r", "beside"];
  for (const runId of runIds) await stage.do(coordinator.start(stage.request({ runId, threadId: runId })));
  const { saver } = coordinator;
  let leaseBefore: unknown;
  const slow = overrideMethods<Saver>(saver, {
    async getRun(runId) {
      const record = await saver.getRun(runId);
      if (runId !== "r") return record;
      const isSame = record?.state.lease === leaseBefore;
      leaseBefore = record?.state.lease;
      if (isSame) await stage.sim.sleep(4_000);
      return record;
    },
  });
  // This coordinator has no link to the worker, so it judges the runs by their leases alone.
  const other = stage.lead({ saver: slow, workers: ["other"], requestScoped }).coordinator;
  for (const runId of runIds) await stage.do(other.join(runId, []));
  await stage.until(() => false, 30_000);
  expect(stage.record()).toMatchObject({ status: "running", attempt: 1 });
});

test("streams a finished run to its end even if the thread's other checkpoints are unreadable", async () => {
  const stage = staged((_, call, [query]) => call === "list" && !(query as { runId?: string }).runId && "DataLoss");
  await stage.worker("w");
  const runs = new RunsService(stage.lead().coordinator);
  await stage.do(runs.submit({ graph: "steps", runId: "r" }));
  await stage.do(runs.wait("r"));
  const told: string[] = [];
  const follow = async () => {
    for await (const frame of runs.join("r", { events: ["updates"] }))
      told.push(frame.type === "end" ? "end" : frame.node);
  };
  await stage.do(follow());
  expect(told).toEqual(["one", "two", "three", "end"]);
});

test("a retry that fails in admission reports the original run ID", async () => {
  let fault: Fault = () => false;
  const stage = staged(
    (...call) => fault(...call),
    (_, { runId }) => runId === "r" && Promise.reject(new Error("no")),
  );
  await stage.worker("w");
  const runs = new RunsService(stage.lead().coordinator);
  await stage.do(runs.submit({ graph: "steps", runId: "r" }));
  await stage.do(runs.wait("r"));
  fault = once("admit");
  await expect(stage.do(runs.retry("r"))).rejects.toMatchObject({
    message: expect.not.stringContaining("~"),
    details: { runId: "r" },
  });
  expect(await stage.do(runs.retry("r"))).toMatchObject({ runId: "r~retry" });
});
