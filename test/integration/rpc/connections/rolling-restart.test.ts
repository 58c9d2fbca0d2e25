/** Clients with one address, as behind a load balancer, continue while its server is replaced. */
import { once } from "node:events";
import { Agent, request } from "node:http";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { ClusterConfig, connectRuns, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { connectRuns as connectOverFetch } from "../../../../adapters/edge/fetch-rpc-clients.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { listen } from "../../../../adapters/host/server/rpc-server.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { silentLogger } from "../../../../src/ports.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { collect } from "../../../support/collect.ts";
import { freeAddresses } from "../../../support/free-port.ts";
import { until } from "../../../support/wait.ts";

async function startCluster(stack: AsyncDisposableStack) {
  const gate = Promise.withResolvers<void>();
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("first", () => ({ text: "begun" }))
    .addNode("second", () => gate.promise.then(() => ({ text: "done" })))
    .addEdge(START, "first")
    .addEdge("first", "second")
    .compile({ name: "gated" });
  const saver = Object.assign(new MemorySaver(), { shared: true });
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store: saver });
  stack.defer(() => worker.close({ drainMs: 0 }));
  stack.defer(() => gate.resolve());
  const address = (await freeAddresses(1))[0]!;
  const serve = async () => {
    const config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
    const coordinator = config.coordinator(saver);
    const replica = { config, joins: 0, server: await serveRuns({ listen: address, coordinator }) };
    const subscribe = coordinator.subscribe.bind(coordinator);
    coordinator.subscribe = (...args) => subscribe(...args).finally(() => replica.joins++);
    stack.defer(() => replica.server.close().then(() => config.close()));
    return replica;
  };
  return { address, serve, gate };
}

const clients: Record<string, (address: string, stack: AsyncDisposableStack) => RunsApi> = {
  gRPC: (address, stack) => stack.use(connectRuns(address)),
  fetch: (address) => connectOverFetch(`http://${address}`),
};

test.each(Object.keys(clients).flatMap((client) => ["server", "coordinator"].map((first) => [client, first])))(
  "waits and streams over %s continue if the %s stops first",
  async (client, first) => {
    await using stack = new AsyncDisposableStack();
    const { address, serve, gate } = await startCluster(stack);
    const old = await serve();
    const runs = clients[client]!(address, stack);
    const calls = {
      wait: async (id: string) => (await runs.wait(id)).run.status,
      encoded: async (id: string) => (await runs.wait(id, { encoded: true })).run.status,
      follow: async (id: string) => (await runs.wait(id)).run.status,
      join: async (id: string) =>
        (await collect(runs.join(id, { events: ["updates"] }))).map((frame) =>
          frame.type === "end" ? frame.run.status : frame.node,
        ),
    };
    for (const runId of Object.keys(calls)) await runs.submit({ graph: "gated", runId });
    const results = Promise.all(Object.entries(calls).map(([id, call]) => call(id)));
    results.catch(() => undefined);
    await until(() => old.joins >= Object.keys(calls).length, { what: "the calls" });

    if (first === "coordinator") await old.config.close();
    await old.server.close();
    await serve();
    gate.resolve();

    expect(await results).toEqual(["succeeded", "succeeded", "succeeded", ["first", "second", "succeeded"]]);
  },
);

/** Forwards connections to `address`. While it is down, it drops them without a response, as a killed server does. */
async function startRelay(address: string, stack: AsyncDisposableStack) {
  const { hostname, port } = new URL(`http://${address}`);
  const sockets = new Set<Socket>();
  const state = { isDown: false, dropped: 0 };
  const server = createServer((socket) => {
    if (state.isDown) {
      state.dropped++;
      return void socket.resetAndDestroy();
    }
    const upstream = connect(Number(port), hostname);
    for (const end of [socket, upstream]) sockets.add(end.on("error", () => undefined));
    socket.pipe(upstream).pipe(socket);
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const crash = () => {
    state.isDown = true;
    for (const socket of sockets) socket.destroy();
  };
  stack.defer(() => void server.close());
  stack.defer(crash);
  return { address: `127.0.0.1:${(server.address() as AddressInfo).port}`, state, crash };
}

test.each(Object.keys(clients))("waits and streams over %s continue after a crash", async (client) => {
  await using stack = new AsyncDisposableStack();
  const { address, serve, gate } = await startCluster(stack);
  const replica = await serve();
  const relay = await startRelay(address, stack);
  const runs = clients[client]!(relay.address, stack);
  await runs.submit({ graph: "gated", runId: "r" });
  const results = Promise.all([
    runs.wait("r").then(({ run }) => run.status),
    collect(runs.join("r", { events: ["updates"] })).then((frames) => frames.length),
  ]);
  results.catch(() => undefined);
  await until(() => replica.joins >= 2, { what: "the calls" });

  relay.crash();
  await until(() => relay.state.dropped >= 4, { what: "several attempts to reconnect" });
  relay.state.isDown = false;
  gate.resolve();

  expect(await results).toEqual(["succeeded", 3]);
});

test("a wait that is a client's first call is repeated if the server had accepted it", async () => {
  let requests = 0;
  const fetch = async () => {
    if (++requests > 1) throw new TypeError("refused");
    const body = new ReadableStream({ pull: (controller) => controller.error(new TypeError("terminated")) });
    return new Response(body, { headers: { "content-type": "application/connect+proto" } });
  };
  const runs = connectOverFetch("http://127.0.0.1:1", { fetch });
  const stop = new AbortController();
  const result = runs.wait("r", {}, stop.signal).catch((thrown: unknown) => thrown);

  await until(() => requests >= 4, { what: "the repeats" });
  stop.abort();

  expect(await result).toMatchObject({ code: "Cancelled" });
});

test.each(["one address", "a list"])("closing a client with %s ends its calls for good", async (kind) => {
  await using stack = new AsyncDisposableStack();
  const { address, serve } = await startCluster(stack);
  const replica = await serve();
  const runs = connectRuns(kind === "a list" ? [address] : address);
  await runs.submit({ graph: "gated", runId: "r" });
  const result = runs.wait("r").catch((thrown: unknown) => thrown);
  await until(() => replica.joins === 1, { what: "the call" });

  await runs.close();

  expect(await result).toMatchObject({ code: "Unavailable" });
});

test("a submission without a run ID is not repeated, because it may have been accepted", async () => {
  let requests = 0;
  const fetch = () => Promise.reject(new TypeError(`reset ${++requests}`));
  const runs = connectOverFetch("http://127.0.0.1:1", { fetch });

  await expect(runs.submit({ graph: "g" })).rejects.toMatchObject({ code: "Unavailable" });
  expect(requests).toBe(1);
  await expect(runs.submit({ graph: "g", runId: "r" })).rejects.toMatchObject({ code: "Unavailable" });
  expect(requests).toBe(3);
});

test("a POST on a kept-alive connection is answered by a stopping server, which then ends the connection", async () => {
  const address = { host: "127.0.0.1", port: 0 };
  const server = await listen({ address, routes() {}, fallback: () => new Response("ok"), logger: silentLogger });
  const agent = new Agent({ keepAlive: true });
  onTestFinished(() => agent.destroy());
  const post = () =>
    new Promise((resolve, reject) => {
      request({ ...server.address, agent, method: "POST", headers: { "content-type": "application/json" } })
        .on("response", (response) => response.resume().on("close", () => resolve(response.headers.connection)))
        .on("error", reject)
        .end("{}");
    });
  expect(await post()).toBe("keep-alive");

  const closed = server.close({ graceMs: 60_000 });

  expect(await post()).toBe("close");
  await closed;
});
