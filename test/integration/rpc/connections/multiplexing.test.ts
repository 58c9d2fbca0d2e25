/** Calls that share a stream complete, fail and are cancelled independently. */
import { createRouterTransport, type Transport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { AgentmaticError } from "../../../../src/errors.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { RunResult, RunsApi, RunView, SubmitRequest } from "../../../../src/run/api/runs-api.ts";
import { runClient } from "../../../../src/server/rpc/runs/client.ts";
import { runRoutes } from "../../../../src/server/rpc/runs/routes.ts";
import { until } from "../../../support/wait.ts";

const encoded = { kind: "input", input: new Uint8Array([1, 2, 3]) } as const;
const view = (runId: string): RunView => ({
  runId,
  threadId: "t",
  graph: { name: "g", version: "1" },
  status: "succeeded",
  attempt: 1,
  active: false,
  cancelRequested: false,
  createdAtMs: 0,
  correlationId: "c",
  history: [],
});

/** Serves `runs` in memory and records the name of each RPC. */
function serve(runs: Partial<RunsApi>, allowed: (method: string) => boolean = () => true) {
  const called: string[] = [];
  const inner = createRouterTransport(runRoutes(runs as RunsApi));
  const unknown = createRouterTransport(() => {});
  const pick = (name: string) => {
    called.push(name);
    return allowed(name) ? inner : unknown;
  };
  const transport: Transport = {
    unary: (method, ...rest) => pick(method.name).unary(method, ...rest),
    stream: (method, ...rest) => pick(method.name).stream(method, ...rest),
  };
  return { called, client: runClient(transport, systemPorts) };
}

const submit = async ({ runId = "" }: SubmitRequest) => {
  if (runId === "full") {
    const more = { retryAfterMs: 700, details: { key: "ann" } };
    throw new AgentmaticError("ResourceExhausted", "the queue is full", more);
  }
  if (runId === "broken") throw new Error("a secret");
  return view(runId);
};

test("concurrent calls share one stream, which closes when idle", async () => {
  const { client, called } = serve({ submit });
  const ids = Array.from({ length: 300 }, (_, index) => `r${index}`);
  const runs = await Promise.all(ids.map((runId) => client.submit({ runId, graph: "g", encoded })));
  expect(runs.map(({ runId }) => runId)).toEqual(ids);
  expect(called).toEqual(["Converse"]);
  // After the idle timeout, the next call opens a new stream.
  const usesNewStream = async () => {
    await client.submit({ graph: "g", encoded });
    return called.length > 1;
  };
  await until(usesNewStream, { what: "another stream", everyMs: 100 });
});

test("a failed call keeps its error details and does not affect the others", async () => {
  const { client } = serve({ submit });
  const submitRun = (runId: string) => client.submit({ runId, graph: "g", encoded });
  const [full, broken, fine] = await Promise.allSettled([submitRun("full"), submitRun("broken"), submitRun("fine")]);
  expect(full).toMatchObject({
    reason: { code: "ResourceExhausted", message: "the queue is full", retryAfterMs: 700, details: { key: "ann" } },
  });
  expect(broken).toMatchObject({ reason: { code: "Internal", message: expect.not.stringContaining("secret") } });
  expect(fine).toMatchObject({ value: { runId: "fine" } });
});

test("cancelling a call aborts only its own handler", async () => {
  const { promise: end, resolve } = Promise.withResolvers<RunResult>();
  const aborted: string[] = [];
  const wait: RunsApi["wait"] = (runId, _options, signal) => {
    const onAbort = () => aborted.push(runId);
    signal?.addEventListener("abort", onAbort);
    // The cancellation may arrive before the handler starts.
    if (signal?.aborted) onAbort();
    return end;
  };
  const { client, called } = serve({ wait });
  const controller = new AbortController();
  const first = client.wait("a", { encoded: true }, controller.signal);
  const second = client.wait("b", { encoded: true });
  controller.abort();
  await expect(first).rejects.toMatchObject({ code: "Cancelled" });
  await until(() => aborted.length > 0, { what: "the handler to be aborted" });
  resolve({ run: view("b"), output: null, interrupts: [], encoded: { values: new Uint8Array([7]) } });
  expect((await second).encoded?.values).toEqual(new Uint8Array([7]));
  expect(aborted).toEqual(["a"]);
  expect(called).toEqual(["Converse"]);
});

test("a broken stream fails all of its calls with Unavailable", async () => {
  const stopping = new AbortController();
  let waiting = 0;
  const wait: RunsApi["wait"] = () => {
    waiting++;
    return new Promise(() => {});
  };
  const transport = createRouterTransport(runRoutes({ wait } as unknown as RunsApi), {
    router: { shutdownSignal: stopping.signal },
  });
  const client = runClient(transport, systemPorts);
  const calls = ["a", "b"].map((runId) => client.wait(runId, { encoded: true }));
  const ends = Promise.allSettled(calls);
  await until(() => waiting === calls.length, { what: "both calls to arrive" });
  stopping.abort(new AgentmaticError("Unavailable", "the worker is stopping"));
  for (const end of await ends) expect(end).toMatchObject({ reason: { code: "Unavailable" } });
});

test("runs contextOf for every call, and expires a stream to force reauthentication", async () => {
  let nowMs = 0;
  const clock = { ...systemPorts.clock, monotonicMs: () => nowMs };
  let isKnown = true;
  const contextOf = () => {
    if (!isKnown) throw new AgentmaticError("Unauthenticated", "unknown caller");
    return {};
  };
  const wait: RunsApi["wait"] = async (runId) => ({ run: view(runId), output: null, interrupts: [], encoded: {} });
  const routes = runRoutes({ submit, wait } as unknown as RunsApi, { clock, contextOf });
  const client = runClient(createRouterTransport(routes), systemPorts);
  const calls = () => [client.submit({ graph: "g", encoded }), client.wait("a", { encoded: true })];
  await Promise.all(calls());
  isKnown = false;
  for (const call of calls()) await expect(call).rejects.toMatchObject({ code: "Unauthenticated" });
  isKnown = true;
  nowMs = 61_000;
  for (const call of calls()) await expect(call).rejects.toMatchObject({ code: "Unavailable" });
});

test("uses unary calls for a server without Converse and for large inputs", async () => {
  const old = serve({ submit }, (method) => method !== "Converse");
  for (const runId of ["a", "b"]) {
    expect(await old.client.submit({ runId, graph: "g", encoded })).toMatchObject({ runId });
  }
  expect(old.called).toEqual(["Converse", "Submit", "Submit"]);
  const { client, called } = serve({ submit });
  await client.submit({ graph: "g", encoded: { kind: "input", input: new Uint8Array(100_000) } });
  expect(called).toEqual(["Submit"]);
});

test("concurrent runs with large settings stay within the message size limit", async () => {
  const settings = new Uint8Array(200_000);
  const transport = createRouterTransport(runRoutes({ submit } as unknown as RunsApi), {
    router: { readMaxBytes: 1_000_000 },
  });
  const client = runClient(transport, systemPorts);
  const ids = Array.from({ length: 20 }, (_, index) => `r${index}`);
  const runs = ids.map((runId) => client.submit({ runId, graph: "g", encoded: { ...encoded, settings } }));
  expect((await Promise.all(runs)).map(({ runId }) => runId)).toEqual(ids);
});

test("batched responses with large interrupts stay within the message size limit", async () => {
  const interrupts = new Uint8Array(200_000);
  const wait: RunsApi["wait"] = async (runId) => ({
    run: view(runId),
    output: null,
    interrupts: [],
    encoded: { interrupts },
  });
  const transport = createRouterTransport(runRoutes({ wait } as unknown as RunsApi), {
    transport: { readMaxBytes: 1_000_000 },
  });
  const client = runClient(transport, systemPorts);
  const ends = await Promise.all(Array.from({ length: 20 }, (_, index) => client.wait(`r${index}`, { encoded: true })));
  expect(ends.every(({ encoded }) => encoded?.interrupts?.length === interrupts.length)).toBe(true);
});
