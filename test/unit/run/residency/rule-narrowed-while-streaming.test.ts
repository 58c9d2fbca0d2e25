/** A subscriber is following a run when another run narrows the thread's rule. */
import { expect, test } from "vitest";
import { CoordinatorCore } from "../../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../../src/cluster/worker/worker.ts";
import { AgentmaticError, Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { checkEachEvent, maxReadAhead } from "../../../../src/run/residency/check-each-event.ts";
import { filterRunsByRegion } from "../../../../src/run/residency/cross-zone/filter-runs-by-region.ts";
import type { Dialer, ToCoordinator } from "../../../../src/run/worker-protocol-types.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";

const secret = "written after the rule changed";

function frameText(frame: unknown): string {
  return JSON.stringify(frame, (_, value) => (value instanceof Uint8Array ? new TextDecoder().decode(value) : value));
}

async function startCluster(stack: AsyncDisposableStack) {
  const saver = Object.assign(new MemorySaver({ region: "eu-west-1" }), { shared: true });
  const gate = Promise.withResolvers<void>();
  const plan = new StateGraph({ text: Annotation<string> })
    .addNode("answer", async (_, ctx) => {
      ctx.writer("public");
      await gate.promise;
      ctx.writer(secret);
      return { text: secret };
    })
    .addEdge(START, "answer")
    .plan({ name: "g" });
  const worker = new Worker({ graphs: [plan], saver, ports: systemPorts, region: "eu-west-1" });
  await worker.start();
  stack.defer(() => worker.drain(0));
  /** The text of all frames that went to coordinators in each region. */
  const sent: Record<string, string> = {};
  async function* record(region: string, frames: AsyncIterable<ToCoordinator>) {
    for await (const frame of frames) {
      sent[region] += frameText(frame);
      yield frame;
    }
  }
  const dialerIn = (region: string): Dialer => ({
    dial: () => ({
      describe: () => worker.endpoint.describe(),
      link: (outbound, signal) => record(region, worker.endpoint.link(outbound, signal)),
      execute: (run, signal) => worker.endpoint.execute(run, signal),
      close: async () => {},
    }),
  });
  const serve = (region: string) => {
    const dialer = dialerIn(region);
    const coordinator = stack.use(new CoordinatorCore({ saver, dialer, workers: ["a"], region, ports: systemPorts }));
    const service = new RunsService(coordinator);
    stack.defer(() => service.close());
    return { runs: service.api, enforcer: coordinator.enforcer };
  };
  const home = serve("eu-west-1");
  const subscribe = async (runs: RunsApi) => {
    const events = ["custom", "updates"] as const;
    await runs.submit({ graph: "g", runId: "r", threadId: "t", events });
    const result = runs.wait("r").catch((thrown: unknown) => thrown);
    const frames = runs.join("r", { events, onDisconnect: "cancel" })[Symbol.asyncIterator]();
    expect((await frames.next()).value).toMatchObject({ data: "public" });
    return { result, frames, rest: () => collect({ [Symbol.asyncIterator]: () => frames }) };
  };
  const narrow = async () => {
    await home.runs.submit({ graph: "g", threadId: "t", context: { residency: { regions: ["eu"] } } });
    gate.resolve();
  };
  return { saver, worker, sent, home, serve, subscribe, narrow, finish: gate.resolve };
}

test("a remote caller outside the new rule gets only redacted events and results", async () => {
  await using stack = new AsyncDisposableStack();
  const { home, subscribe, narrow } = await startCluster(stack);
  const { rest, result } = await subscribe(filterRunsByRegion(home.runs, "us-east-1", home.enforcer));
  await narrow();
  expect(await rest()).toMatchObject([{ data: null }, { data: null }, { type: "end", output: null }]);
  expect(await result).toMatchObject({ run: { status: "succeeded" }, output: null });
});

test("a coordinator outside the new rule ends its streams, and the run finishes", async () => {
  await using stack = new AsyncDisposableStack();
  const { home, sent, serve, subscribe, narrow } = await startCluster(stack);
  const { frames, result } = await subscribe(serve("us-east-1").runs);
  await narrow();
  await expect(frames.next()).rejects.toMatchObject({ code: "ResidencyViolation" });
  expect(await result).toMatchObject({ code: "ResidencyViolation" });
  expect((await home.runs.wait("r")).output).toEqual({ text: secret });
  expect(sent["us-east-1"]).toContain("public");
  expect(sent["us-east-1"]).not.toContain(secret);
});

test.each([
  ["us-east-1", false],
  ["", false],
  ["eu-north-1", true],
])("a dispatch outside a session from region %j gets later data: %s", async (coordinatorRegion, isSent) => {
  await using stack = new AsyncDisposableStack();
  const { saver, worker, narrow } = await startCluster(stack);
  const run = { runId: "r", threadId: "t", graph: worker.info.graphs[0]!, context: { correlationId: "r" } };
  const spec = buildRunSpec({ ...run, kind: "input", input: encodeValue({}) }, systemPorts);
  await saver.admit({ spec, coordinator: "other", whenBusy: "enqueue" });
  const dispatch = { ...run, type: "dispatch", attempt: 1, events: ["custom"], coordinatorRegion } as const;
  let received = "";
  for await (const frame of worker.endpoint.execute(dispatch, new AbortController().signal)) {
    received += frameText(frame);
    if (frameText(frame).includes("public")) await narrow();
  }
  expect(received).toContain("public");
  expect(received.includes(secret)).toBe(isSent);
});

test("a subscriber inside the new rule gets everything", async () => {
  await using stack = new AsyncDisposableStack();
  const { serve, subscribe, narrow } = await startCluster(stack);
  const { runs, enforcer } = serve("eu-north-1");
  const { rest } = await subscribe(filterRunsByRegion(runs, "eu-central-1", enforcer));
  await narrow();
  expect(await rest()).toMatchObject([{ data: secret }, { kind: "updates" }, { output: { text: secret } }]);
});

test("a coordinator's stream survives a failed read of the rule", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, serve, subscribe, finish } = await startCluster(stack);
  const { rest } = await subscribe(serve("us-east-1").runs);
  const getDocument = saver.getDocument.bind(saver);
  saver.getDocument = () => {
    saver.getDocument = getDocument;
    return Promise.reject(new AgentmaticError("Unavailable", "down"));
  };
  finish();
  expect(await rest()).toMatchObject([{ data: secret }, { kind: "updates" }, { type: "end" }]);
});

test("events share slow checks in bounded batches, and precede the source's error", async () => {
  const { timers, settle } = virtualPorts();
  const sent = Array.from({ length: maxReadAhead + 10 }, (_, index) => index);
  async function* source() {
    yield* sent;
    throw new AgentmaticError("Unavailable", "broken");
  }
  const batchSizes: number[] = [];
  const filter = (batch: readonly number[]) => {
    batchSizes.push(batch.length);
    return new Promise<readonly number[]>((resolve) => timers.after(100, () => resolve(batch)));
  };
  const received: number[] = [];
  const read = async () => {
    for await (const event of checkEachEvent(source(), { filter, isLarge: () => false })) received.push(event);
  };
  await expect(settle(read())).rejects.toMatchObject({ code: "Unavailable" });
  expect(received).toEqual(sent);
  expect(batchSizes.length).toBeLessThan(10);
  expect(Math.max(...batchSizes)).toBeLessThanOrEqual(maxReadAhead);
});
