/** Tests coordinators and workers against a store that fails some calls, in virtual time. */

import { describe, expect, test, vi } from "vitest";
import { RegionBoundary } from "../../../../adapters/host/auth/caller-authorization.ts";
import { bindStoreToCluster } from "../../../../src/cluster/peer/membership/bind-store-to-cluster.ts";
import type { NodeContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import { AgentmaticError, type ErrorCode } from "../../../../src/errors.ts";
import { Annotation, END, START, StateGraph } from "../../../../src/mod.ts";
import { type Ids, systemPorts } from "../../../../src/ports.ts";
import type { JoinFrame, RunsApi } from "../../../../src/run/api/runs-api.ts";
import type { DataApi } from "../../../../src/run/api/thread-search-and-store-api.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import { redactedRuns } from "../../../../src/run/residency/cross-zone/redacted-runs-api.ts";
import type { WorkerEndpoint } from "../../../../src/run/worker-protocol-types.ts";
import { createRunsApp } from "../../../../src/server/http/create-runs-app.ts";
import { eventStream } from "../../../../src/server/http/run-event-stream.ts";
import { RemoteRunner } from "../../../../src/server/runs-service/remote-runner.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { SimProcess } from "../../../simulation/cluster/simulated-cluster.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { newRun, stepsGraph, TestCluster } from "../test-cluster.ts";

const calls = ["admit", "claim", "renew", "commit", "getRun", "updateRun", "head", "list", "getDocument"] as const;
type Fault = (proc: string, call: (typeof calls)[number], args: readonly unknown[]) => ErrorCode | false;

/** Creates a cluster whose store calls fail with the code that `fault` returns. Each step calls `onStep`. */
function faultyCluster(
  fault: Fault,
  onStep: (cluster: TestCluster, context: NodeContext, name: string) => unknown = () => undefined,
): TestCluster {
  const cluster: TestCluster = new TestCluster(stepsGraph((name, context) => onStep(cluster, context, name)));
  const saverOf = cluster.world.saver.bind(cluster.world);
  cluster.world.saver = (proc) => {
    const saver = saverOf(proc);
    const failing = calls.map((call) => [
      call,
      async (...args: never[]) => {
        const code = fault(proc.name, call, args);
        if (code) throw new AgentmaticError(code, "not now");
        return await (saver[call] as (...args: never[]) => unknown)(...args);
      },
    ]);
    return overrideMethods<Saver>(saver, Object.fromEntries(failing));
  };
  return cluster;
}

function failOnce(expected: string, code: ErrorCode = "Unavailable"): Fault {
  let left = 1;
  return (_, call) => call === expected && left-- > 0 && code;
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
  const cluster = faultyCluster(
    (proc, call) =>
      call === "claim" &&
      cluster.sim.nowMs >= fromMs &&
      (proc === "cut" || cluster.sim.nowMs < fromMs + allMs) &&
      "Unavailable",
    ({ sim }, { runId }) => runId === "long" && sim.sleep(1e7),
  );
  await cluster.addWorker("well");
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle(coordinator.start(cluster.request({ runId: "long", threadId: "long" })));
  await cluster.addWorker("cut");
  coordinator.addWorker("cut");
  await cluster.advance(2_000);
  fromMs = cluster.sim.nowMs;
  await cluster.settle(coordinator.start(cluster.request()));
  expect(await cluster.until(() => cluster.runState().status === "succeeded", allMs + 10_000)).toBe(true);
});

test.each([
  ["rejected store credentials do not count as failed attempts", "Unauthenticated", { status: "succeeded" }],
  [
    "a lasting lack of write permission dead-letters the run",
    "PermissionDenied",
    { status: "dead", error: { message: expect.stringContaining("PermissionDenied") } },
  ],
] as const)("P14 %s", async (_, code, expected) => {
  const cluster = faultyCluster((_, call) => call === "commit" && cluster.sim.nowMs < 40_000 && code);
  await cluster.addWorker("w");
  const { end } = await cluster.settle(cluster.addCoordinator().coordinator.start(cluster.request({ maxAttempts: 1 })));
  expect(await cluster.settle(end, 120_000)).toMatchObject(expected);
});

test.each([
  ["claim", 120_000, "succeeded"],
  ["commit", 25_000, "succeeded"],
  ["commit", Number.POSITIVE_INFINITY, "dead"],
] as const)("after unclassified errors in %s for %d ms the run is %s", async (failing, untilMs, status) => {
  const cluster = faultyCluster((_, call) => call === failing && cluster.sim.nowMs < untilMs && "Internal");
  await cluster.addWorker("w");
  const { end } = await cluster.settle(cluster.addCoordinator().coordinator.start(cluster.request()));
  expect(await cluster.settle(end, 240_000)).toMatchObject({ status });
});

test.each(["Unauthenticated", "Internal"] as const)(
  "a scheduled run starts later after a store error (%s)",
  async (code) => {
    const cluster = faultyCluster(failOnce("admit", code));
    await cluster.addWorker("w");
    const service = new RunsService(cluster.addCoordinator().coordinator);
    service.startBackgroundJobs();
    await cluster.settle(service.putSchedule({ scheduleId: "s", atMs: 5_000, run: { graph: "steps" } }));
    expect(await cluster.until(() => cluster.world.store.runs.size === 1)).toBe(true);
  },
);

test("applies a caller's abort after a store outage ends", async () => {
  let untilMs = 0;
  const cluster = faultyCluster(
    (proc) => proc === "coordinator" && cluster.sim.nowMs < untilMs && "Unavailable",
    ({ sim }) => sim.sleep(30_000),
  );
  await cluster.addWorker("w");
  const cancel = new AbortController();
  const { end } = await cluster.settle(cluster.addCoordinator().coordinator.start(cluster.request(), cancel.signal));
  await cluster.advance(1_000);
  untilMs = cluster.sim.nowMs + 40_000;
  cancel.abort();
  expect(await cluster.settle(end, 120_000)).toMatchObject({ status: "cancelled" });
});

test.each(["Unavailable", "Unauthenticated"] as const)(
  "an admission that fails with %s reports the run ID",
  async (code) => {
    const cluster = faultyCluster(failOnce("admit", code));
    await cluster.addWorker("w");
    const start = cluster.addCoordinator().coordinator.start(cluster.request());
    await expect(cluster.settle(start)).rejects.toMatchObject({ code, details: { runId: "r" } });
  },
);

test("a direct call whose claim fails reports a run ID that can be retried", async () => {
  const cluster = faultyCluster(failOnce("claim"));
  const { worker } = await cluster.addWorker("w");
  const error = (await cluster.settle(execute(worker, "")).catch((thrown: unknown) => thrown)) as AgentmaticError;
  const runId = String(error.details.runId);
  await cluster.settle(execute(worker, runId));
  expect(cluster.runState(runId).status).toBe("succeeded");
});

test("a closed worker stops retrying a failed lease renewal", async () => {
  let renewals = 0;
  const cluster = faultyCluster(
    (_, call) => call === "renew" && ++renewals > 0 && "Unavailable",
    ({ sim }) => sim.sleep(3_000),
  );
  const { worker } = await cluster.addWorker("w");
  await cluster.settle(cluster.addCoordinator().coordinator.start(cluster.request()));
  await cluster.advance(3_500);
  await cluster.settle(worker.close());
  renewals = 0;
  await cluster.advance(10_000);
  expect(renewals).toBe(0);
});

test.each(["async", "exit"])(
  "with %s durability, a run whose commit is rejected reports only a stored checkpoint",
  async (durability) => {
    const cluster = faultyCluster((_, call, [batch]) => {
      const [commit] = call === "commit" ? (batch as Parameters<Saver["commit"]>[0]) : [];
      return (commit?.checkpoint?.step ?? 0) > 1 && "InvalidArgument";
    });
    await cluster.addWorker("w");
    const request = cluster.request({ settings: encodeValue({ durability }) });
    const { end } = await cluster.settle(cluster.addCoordinator().coordinator.start(request));
    const { status, checkpointId } = await cluster.settle(end);
    expect([status, checkpointId]).toEqual(["failed", durability === "async" ? "r.1" : null]);
  },
);

test("an admission error reports the run ID without the tenant prefix", async () => {
  const cluster = faultyCluster(failOnce("admit"));
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  const runs = scopeRunsToTenant(new RunsService(coordinator), "acme", coordinator.ports.ids);
  await expect(cluster.settle(runs.submit({ graph: "steps", runId: "mine" }))).rejects.toMatchObject({
    message: expect.stringMatching(/^(?!.*acme).*mine/),
    details: { runId: "mine" },
  });
});

test("a remote runner reports the run ID when it can no longer follow the run", async () => {
  let isDown = false;
  const cluster = faultyCluster((proc, call) => {
    const code = isDown && proc === "coordinator" && "Unavailable";
    isDown ||= call === "admit";
    return code;
  });
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  const { saver, ports } = coordinator;
  const runner = new RemoteRunner({ runs: new RunsService(coordinator), saver, ports });
  const { end } = await cluster.settle(runner.start(cluster.request({ events: ["values"] })));
  await expect(cluster.settle(end)).rejects.toMatchObject({ details: { runId: "r" } });
});

test("a join that fails midway leaves no subscriber that blocks the run", async () => {
  let queries = Number.NEGATIVE_INFINITY;
  const cluster = faultyCluster(
    (proc, call) => proc === "coordinator" && call === "head" && ++queries === 2 && "Unavailable",
    async ({ sim }, context) => {
      await sim.sleep(1_000);
      for (let word = 0; word < 600; word++) context.stream(word);
    },
  );
  await cluster.addWorker("w");
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  await cluster.settle(runs.submit({ graph: "steps", runId: "r" }));
  await cluster.advance(300);
  queries = 0;
  await expect(
    cluster.settle(
      runs
        .join("r", { events: ["custom"] })
        [Symbol.asyncIterator]()
        .next(),
    ),
  ).rejects.toThrow("not now");
  expect(await cluster.until(() => cluster.runState().status === "succeeded")).toBe(true);
});

test.each([1, 2, 3])("skips no event when a store outage begins at catch-up query %i", async (nth) => {
  for (let cutMs = 100; cutMs <= 1_100; cutMs += 200) {
    let [queries, untilMs] = [Number.NEGATIVE_INFINITY, 0];
    const cluster = faultyCluster(
      (proc, call) => {
        if (proc !== "coordinator") return false;
        if (call === "list" && ++queries === nth) untilMs = cluster.sim.nowMs + 9_000;
        return cluster.sim.nowMs < untilMs && "Unavailable";
      },
      ({ sim }, _, name) => sim.sleep(name === "two" ? 1_000 : 20),
    );
    await cluster.addWorker("w");
    const runs = new RunsService(cluster.addCoordinator().coordinator);
    const events = ["updates"] as const;
    await cluster.settle(runs.submit({ graph: "steps", runId: "r", events }));
    const received: { node: string; id: string }[] = [];
    const follow = async (): Promise<void> => {
      const after = received.at(-1)?.id;
      try {
        for await (const frame of runs.join("r", { events, ...(after ? { after } : {}) })) {
          if (frame.type !== "end") received.push(frame);
        }
      } catch {
        await cluster.sim.sleep(1_000).then(follow);
      }
    };
    const followed = follow();
    await cluster.advance(cutMs);
    queries = 0;
    cluster.cutLinks();
    await cluster.settle(followed);
    expect(received.map(({ node }) => node)).toEqual(["one", "two", "three"]);
  }
});

test.each(["Unavailable", "Unauthenticated", "PermissionDenied"] as const)(
  "tells an EventSource client to reconnect while the store fails with %s",
  async (code) => {
    const cluster = faultyCluster(() => code);
    const app = createRunsApp(new RunsService(cluster.addCoordinator().coordinator).api);
    const request = (headers: Record<string, string>) =>
      cluster.settle(Promise.resolve(app.request("http://localhost/runs/r/events", { headers })));
    const plain = await request({});
    expect([plain.status, plain.headers.get("www-authenticate")]).toEqual([503, null]);
    for (const [name, value] of Object.entries({ accept: "text/event-stream", "last-event-id": "1.u1" })) {
      const response = await request({ [name]: value });
      expect([response.status, await cluster.settle(response.text())]).toEqual([200, "retry: 1000\n\n"]);
    }
  },
);

test("every service call reports rejected store credentials as Unavailable, not Unauthenticated", async () => {
  const cluster = faultyCluster(() => false);
  await cluster.addWorker("w");
  let isRejecting = false;
  const saver = new Proxy(cluster.world.saver(new SimProcess(cluster.sim, "service")), {
    get(target, name) {
      const member: unknown = Reflect.get(target, name);
      if (typeof member !== "function") return member;
      return isRejecting
        ? () => Promise.reject(new AgentmaticError("Unauthenticated", "bad password"))
        : member.bind(target);
    },
  });
  const { coordinator } = cluster.addCoordinator({ saver });
  await cluster.settle(coordinator.connect());
  isRejecting = true;
  const { api } = new RunsService(coordinator);
  const thread = { threadId: "t" };
  // `workers` does not query the store.
  const all: Record<Exclude<keyof RunsApi, "workers" | keyof DataApi>, () => Promise<unknown>> = {
    submit: () => api.submit({ graph: "steps" }),
    wait: () => api.wait("r"),
    join: () => api.join("r")[Symbol.asyncIterator]().next(),
    get: () => api.under({ regions: ["eu"] }).get("r"),
    list: () => api.list(),
    cancel: () => api.cancel("r"),
    retry: () => api.retry("r"),
    retryFrom: () => api.retryFrom("r", { from: { name: "extract" } }),
    previewRetry: () => api.previewRetry("r"),
    previewRepair: () => api.previewRepair("r", { action: "retry" }),
    repair: () => api.repair("r", { action: "retry", confirm: "c" }),
    move: () => api.move("r"),
    releasePermit: () => api.releasePermit("r"),
    resume: () => api.resume(thread),
    getState: () => api.getState(thread),
    getHistory: () => api.getHistory(thread),
    updateState: () => api.updateState({ ...thread, values: {} }),
    fork: () => api.fork(thread),
    threads: () => api.threads(),
    putSchedule: () => api.putSchedule({ scheduleId: "s", atMs: 5_000, run: { graph: "steps" } }),
    deleteSchedule: () => api.deleteSchedule("s"),
    pauseSchedule: () => api.pauseSchedule("s"),
    runSchedule: () => api.runSchedule("s"),
    resumeSchedule: () => api.resumeSchedule("s"),
    schedules: () => api.schedules(),
  };
  const message = expect.stringContaining("bad password");
  const expected = { code: "Unavailable", message, retryAfterMs: 1_000 };
  for (const [name, call] of Object.entries(all))
    await expect(cluster.settle(call()), name).rejects.toMatchObject(expected);
  const restricted = new RegionBoundary(saver, coordinator.enforcer).restrictRuns(
    api,
    { resolvedRegion: "eu" },
    coordinator.ports.ids,
  );
  await expect(cluster.settle(restricted.get("r"))).rejects.toMatchObject(expected);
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
async function abandonRun(...methods: readonly string[]) {
  const store = { code: "Unavailable" as ErrorCode | false, attempts: 0 };
  const cluster = faultyCluster(
    (_, call) => call === "updateRun" && ++store.attempts > 0 && store.code,
    ({ sim }) => sim.sleep(1e7),
  );
  await cluster.addWorker("w");
  const log = vi.fn();
  const { coordinator } = cluster.addCoordinator({
    ports: { ...new SimProcess(cluster.sim, "logged").ports, logger: { log } },
  });
  await cluster.settle(coordinator.start(cluster.request()));
  const service = new RunsService(coordinator);
  const { api } = service;
  const [options, signal] = [{ onDisconnect: "cancel" }, AbortSignal.abort()] as const;
  for (const method of methods) {
    const left: Promise<unknown> =
      method === "wait"
        ? api.wait("r", options, signal)
        : api.join("r", options, signal)[Symbol.asyncIterator]().next();
    await expect(cluster.settle(left)).rejects.toMatchObject({ code: "Unavailable" });
  }
  const attemptsIn = async (ms: number) => {
    const before = store.attempts;
    await cluster.settle(cluster.sim.sleep(ms));
    return store.attempts - before;
  };
  const logged = () => log.mock.calls.filter(([, text]) => /cancel/i.test(text)).map(([, , ids]) => ids);
  return { cluster, store, service, attemptsIn, logged };
}

test.each(["wait", "join"])("completes the cancel-on-disconnect of a %s once the store recovers", async (method) => {
  const { cluster, store, attemptsIn, logged } = await abandonRun(method);
  await attemptsIn(60_000);
  expect(cluster.runState().status).toBe("running");
  expect(logged()).toMatchObject([{ runId: "r", code: "Unavailable" }]);
  store.code = false;
  expect(await cluster.until(() => cluster.runState().status === "cancelled", 5_000)).toBe(true);
});

test("retries a cancel-on-disconnect once a second per run, until the service closes", async () => {
  const { service, attemptsIn } = await abandonRun("wait", "join", "wait");
  expect(await attemptsIn(10_500)).toBe(10);
  service.close();
  expect(await attemptsIn(10_000)).toBe(0);
});

test("logs and abandons a cancel-on-disconnect after a permanent store error", async () => {
  const { store, attemptsIn, logged } = await abandonRun("wait");
  store.code = "DataLoss";
  expect(await attemptsIn(10_000)).toBe(1);
  expect(logged()).toMatchObject([{ code: "Unavailable" }, { code: "DataLoss" }]);
});

test.each(["admit", "claim"])("a worker reports rejected store credentials in %s as Unavailable", async (call) => {
  const cluster = faultyCluster(failOnce(call, "Unauthenticated"));
  const { worker } = await cluster.addWorker("w");
  await expect(cluster.settle(execute(worker, "r"))).rejects.toMatchObject({
    code: "Unavailable",
    details: { runId: "r" },
  });
  await cluster.settle(execute(worker, "r"));
  expect(cluster.runState().status).toBe("succeeded");
});

const callers: Record<string, (runs: RunsApi, ids: Ids) => RunsApi> = {
  "a caller": (runs) => runs,
  "a tenant": (runs, ids) => scopeRunsToTenant(runs, "acme", ids),
  "an out-of-region caller": (runs) => redactedRuns(runs),
  "an out-of-region tenant": (runs, ids) => scopeRunsToTenant(redactedRuns(runs), "acme", ids),
};

describe.each(Object.entries(callers))("when %s retries with the ID from the error", (_, restrict) => {
  /** Starts a service with a thread "t". `loseReply` lets a call's admission succeed but drops the store's reply. */
  async function startService() {
    const cluster = faultyCluster(() => false);
    await cluster.addWorker("w");
    const store = cluster.world.saver(new SimProcess(cluster.sim, "service"));
    let isLost = false;
    const saver = overrideMethods<Saver>(store, {
      async admit(admission) {
        const admitted = await store.admit(admission);
        if (isLost) throw new AgentmaticError("Unavailable", "not now");
        return admitted;
      },
    });
    const { coordinator } = cluster.addCoordinator({ saver });
    const { api } = new RunsService(coordinator);
    const runs = restrict(api, coordinator.ports.ids);
    const run = (runId: string) =>
      cluster.settle(runs.submit({ graph: "steps", runId, threadId: "t" }).then(() => runs.wait(runId)));
    await run("first");
    const loseReply = async (call: () => Promise<unknown>) => {
      isLost = true;
      const error = (await cluster.settle(call().catch((thrown: unknown) => thrown))) as AgentmaticError;
      isLost = false;
      expect(JSON.stringify([error.message, error.details])).not.toContain("acme");
      return error;
    };
    return { cluster, api, runs, run, loseReply };
  }

  test("a submit creates no second run", async () => {
    const { cluster, api, runs, loseReply } = await startService();
    const request = { graph: "steps", threadId: "t" };
    const runId = String((await loseReply(() => runs.submit(request))).details.runId);
    await cluster.settle(runs.submit({ ...request, runId }));
    expect((await cluster.settle(api.list())).runs).toHaveLength(2);
  });

  test("a fork creates no second thread, even if the source has advanced", async () => {
    const { cluster, api, runs, run, loseReply } = await startService();
    const { message, details } = await loseReply(() => runs.fork({ threadId: "t" }));
    const newThreadId = String(details.newThreadId);
    expect(message).toEqual(mentioning(newThreadId, "newThreadId"));
    expect(message).not.toContain("runId");
    expect(details.runId).toBeUndefined();
    await run("second");
    expect(await cluster.settle(runs.fork({ threadId: "t", newThreadId }))).toMatchObject({ threadId: newThreadId });
    expect(await cluster.settle(api.threads())).toHaveLength(2);
  });
});

test("does not treat a fork with a different thread, checkpoint or residency rule as a retry", async () => {
  const cluster = faultyCluster(() => false);
  await cluster.addWorker("w");
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  for (const id of ["a", "b"])
    await cluster.settle(runs.submit({ graph: "steps", runId: id }).then(() => runs.wait(id)));
  await cluster.settle(runs.fork({ threadId: "a", newThreadId: "n" }));
  const { checkpointId } = (await cluster.settle(runs.getHistory({ threadId: "a" })))[1]!;
  for (const other of [{ threadId: "b" }, { threadId: "a", checkpointId }])
    await expect(cluster.settle(runs.fork({ ...other, newThreadId: "n" }))).rejects.toMatchObject({
      code: "AlreadyExists",
    });
  const bound = runs.api.under({ regions: ["eu"] }).fork({ threadId: "a", newThreadId: "n" });
  await expect(cluster.settle(bound)).rejects.toMatchObject({ code: "ResidencyViolation" });
});

test("an accepted state update reports its run ID when its result cannot be read", async () => {
  const cluster = faultyCluster(() => false);
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  vi.spyOn(coordinator, "join").mockRejectedValue(new AgentmaticError("Unavailable", "not now"));
  const edit = new RunsService(coordinator).updateState({ runId: "e", threadId: "t", graph: "steps", values: {} });
  await expect(cluster.settle(edit)).rejects.toMatchObject({ code: "Unavailable", details: { runId: "e" } });
});

test.each(["reducer", "router"])(
  "does not report a state update that the graph's %s rejects as an outage",
  async (part) => {
    const check = (where: string, role: string) => {
      if (where === part && role === "admin") throw new AgentmaticError("PermissionDenied", "not that role");
      return role;
    };
    const role = Annotation<string>({ reducer: (_, next) => check("reducer", next), default: () => "" });
    const graph = new StateGraph({ role })
      .addNode("one", () => ({}))
      .addEdge(START, "one")
      .addConditionalEdges("one", (state) => check("router", state.role) && END);
    const cluster = new TestCluster(graph.plan({ name: "roles" }));
    await cluster.addWorker("w");
    const { api } = new RunsService(cluster.addCoordinator().coordinator);
    const edit = api.updateState({ threadId: "t", graph: "roles", asNode: "one", values: { role: "admin" } });
    await expect(cluster.settle(edit)).rejects.toMatchObject({ code: "NodeFailed" });
  },
);

test("a bootstrapping peer reports a store timeout and retries", async () => {
  const cluster = faultyCluster(failOnce("getDocument", "DeadlineExceeded"));
  const { saver: documents, ports } = cluster.addCoordinator().coordinator;
  const problems: string[] = [];
  const options = { documents, ports, newCluster: false, signal: new AbortController().signal };
  await cluster.settle(bindStoreToCluster("a,b,c", { ...options, onProblem: (problem) => problems.push(problem) }));
  expect(problems).toEqual([mentioning("DeadlineExceeded")]);
});

test.each([false, true])(
  "P4 does not mistake a slow store read for an expired lease (request-scoped: %s)",
  async (requestScoped) => {
    const cluster = new TestCluster(stepsGraph(() => cluster.sim.sleep(20_000)));
    await cluster.addWorker("w");
    const { coordinator } = cluster.addCoordinator();
    const runIds = ["r", "beside"];
    for (const runId of runIds) await cluster.settle(coordinator.start(cluster.request({ runId, threadId: runId })));
    const { saver } = coordinator;
    let leaseBefore: unknown;
    const slow = overrideMethods<Saver>(saver, {
      async getRun(runId) {
        const record = await saver.getRun(runId);
        if (runId !== "r") return record;
        const isSame = record?.state.lease === leaseBefore;
        leaseBefore = record?.state.lease;
        if (isSame) await cluster.sim.sleep(4_000);
        return record;
      },
    });
    // This coordinator has no link to the worker, so it judges the runs by their leases alone.
    const other = cluster.addCoordinator({ saver: slow, workers: ["other"], requestScoped }).coordinator;
    for (const runId of runIds) await cluster.settle(other.join(runId, []));
    await cluster.advance(30_000);
    expect(cluster.runState()).toMatchObject({ status: "running", attempt: 1 });
  },
);

test("streams a finished run to its end even if the thread's other checkpoints are unreadable", async () => {
  const cluster = faultyCluster(
    (_, call, [query]) => call === "list" && !(query as { runId?: string }).runId && "DataLoss",
  );
  await cluster.addWorker("w");
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  await cluster.settle(runs.submit({ graph: "steps", runId: "r" }));
  await cluster.settle(runs.wait("r"));
  const received: string[] = [];
  const follow = async () => {
    for await (const frame of runs.join("r", { events: ["updates"] }))
      received.push(frame.type === "end" ? "end" : frame.node);
  };
  await cluster.settle(follow());
  expect(received).toEqual(["one", "two", "three", "end"]);
});

test("a retry that the store fails reports the run ID", async () => {
  const cluster = new TestCluster(stepsGraph(() => Promise.reject(new Error("no"))));
  await cluster.addWorker("w");
  const { coordinator, proc } = cluster.addCoordinator();
  const runs = new RunsService(coordinator);
  await cluster.settle(runs.submit({ graph: "steps", runId: "r" }));
  await cluster.settle(runs.wait("r"));
  cluster.world.failOnce(proc, "replaceRun");
  await expect(cluster.settle(runs.retry("r"))).rejects.toMatchObject({
    message: expect.not.stringContaining("~"),
    details: { runId: "r" },
  });
  expect(await cluster.settle(runs.retry("r"))).toMatchObject({ runId: "r", after: expect.any(String) });
});
