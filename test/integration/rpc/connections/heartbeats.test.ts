/** Long waits and quiet streams keep sending data, so that proxies leave them open. */
import { createRouterTransport, type Interceptor } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { serveRuns } from "../../../../adapters/cluster/mod.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { systemPorts, type Timers } from "../../../../src/ports.ts";
import type { RunResult, RunsApi } from "../../../../src/run/api/runs-api.ts";
import { runClient } from "../../../../src/server/rpc/runs/client.ts";
import { runRoutes } from "../../../../src/server/rpc/runs/routes.ts";
import { until } from "../../../support/wait.ts";

/** A second passes in a millisecond. */
const timers: Timers = {
  ...systemPorts.timers,
  after: (ms, callback) => systemPorts.timers.after(ms / 1_000, callback),
};

const result: RunResult = {
  run: {
    runId: "r",
    threadId: "t",
    graph: { name: "g", version: "1" },
    status: "succeeded",
    attempt: 1,
    active: false,
    cancelRequested: false,
    createdAtMs: 0,
    correlationId: "r",
    history: [],
  },
  output: "done",
  interrupts: [],
};

function quietRun() {
  const end = Promise.withResolvers<RunResult>();
  const signals: AbortSignal[] = [];
  const runs: Pick<RunsApi, "wait" | "join"> = {
    wait(_runId, _options, signal) {
      signals.push(signal!);
      return end.promise;
    },
    async *join() {
      yield { type: "end", ...(await end.promise) };
    },
  };
  return { runs: runs as RunsApi, end, signals };
}

test.each<[string, (client: RunsApi) => Promise<unknown>]>([
  ["wait", (client) => client.wait("r", { onDisconnect: "cancel" })],
  ["wait on the shared stream", (client) => client.wait("r", { encoded: true })],
  ["join", async (client) => (await client.join("r")[Symbol.asyncIterator]().next()).value],
])("%s receives heartbeats and hides them from its caller", async (_name, call) => {
  const { runs, end } = quietRun();
  async function* endAfterThree<T>(messages: AsyncIterable<T>): AsyncGenerator<T> {
    let received = 0;
    for await (const message of messages) {
      if (++received === 3) end.resolve(result);
      yield message;
    }
  }
  const observe: Interceptor = (next) => async (request) => {
    const response = await next(request);
    return response.stream ? { ...response, message: endAfterThree(response.message) } : response;
  };
  const transport = createRouterTransport(runRoutes(runs, { timers }), { transport: { interceptors: [observe] } });
  expect(await call(runClient(transport, { ...systemPorts, timers }))).toMatchObject(result);
});

async function requestResult() {
  const run = quietRun();
  const server = await serveRuns({
    listen: "127.0.0.1:0",
    coordinator: { runs: run.runs, ports: { ...systemPorts, timers } },
  });
  onTestFinished(() => server.close());
  return { ...run, response: await fetch(`http://127.0.0.1:${server.address.port}/runs/r/result`) };
}

test("a slow HTTP result is padded JSON on a connection that outlives a balancer's", async () => {
  const { response, end } = await requestResult();
  let text = "";
  for await (const chunk of response.body!.pipeThrough(new TextDecoderStream())) {
    text += chunk;
    if (text.length >= 3) end.resolve(result);
  }
  expect(JSON.parse(text)).toEqual(result);
  expect(response.headers.get("keep-alive")).toBe("timeout=75");
});

test("an error after the headers arrives in the body", async () => {
  const { response, end } = await requestResult();
  end.reject(new AgentmaticError("Unavailable", "stopping"));
  expect(await response.json()).toMatchObject({ error: { code: "Unavailable" } });
});

test("a disconnect after the headers aborts the wait", async () => {
  const { response, end, signals } = await requestResult();
  expect(signals[0]!.aborted).toBe(false);
  await response.body!.cancel();
  await until(() => signals[0]!.aborted, { what: "the abort" });
  end.resolve(result);
});
