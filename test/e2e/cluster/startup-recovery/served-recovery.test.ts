import { expect, test, vi } from "vitest";
import { ClusterConfig, langGraphFetch, runsFetch, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { entrypoint, MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { sendSignal } from "../../../../src/storage/waits/messages/send-signal.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { refusingAddress } from "../../../support/network/unreachable.ts";
import { until } from "../../../support/wait.ts";

const graphs = [entrypoint("greet", () => "hello")];
const unreachable = { topology: "coordinator-worker", workers: [refusingAddress] } as const;
const createSharedSaver = () => Object.defineProperty(new MemorySaver(), "kind", { value: "shared" });

test.each([
  { when: "by default", options: {}, connections: 1 },
  { when: "if recovery is turned off", options: { recoverOnStart: false }, connections: 0 },
  { when: "during a build", options: {}, script: "build", connections: 0 },
])("a served coordinator connects $connections times $when", async ({ options, script = "start", connections }) => {
  using cleanup = new DisposableStack();
  vi.stubEnv("npm_lifecycle_event", script);
  cleanup.defer(() => void vi.unstubAllEnvs());
  // A worker in this process turns the default off.
  vi.stubGlobal(Symbol.for("agentmatic.startupRecovery"), undefined);
  cleanup.defer(() => void vi.unstubAllGlobals());
  const ports = virtualPorts();
  await using cluster = new ClusterConfig({ ...unreachable, ports, ...options });
  const coordinators = [cluster.coordinator(createSharedSaver()), cluster.coordinator(createSharedSaver())] as const;
  const spies = coordinators.map((coordinator) => vi.spyOn(coordinator, "connect").mockResolvedValue());
  runsFetch(coordinators[0], { access: "open" });
  langGraphFetch(coordinators[1], { access: "open", graphs });
  await ports.advance(5_000);
  for (const connect of spies) expect(connect).toHaveBeenCalledTimes(connections);
});

test("a served coordinator without recovery connects once a paused run is due", async () => {
  await using cleanup = new AsyncDisposableStack();
  const store = createSharedSaver();
  const nap = entrypoint("nap", (_, ctx) => ctx.waitForSignal("go"));
  const worker = await serveWorker({ listen: "127.0.0.1:0", store, graphs: [nap], drainMs: 0 });
  cleanup.defer(async () => void (await worker.close()));
  const options = { ...unreachable, workers: [formatAddress(worker.address)], recoverOnStart: false };
  const earlier = cleanup.use(new ClusterConfig(options));
  const { runId, threadId } = await earlier.coordinator(store).runs.submit({ graph: "nap", input: {} });
  const reaches = (status: string) =>
    until(async () => (await store.getRun(runId))?.state.status === status, { what: `the status ${status}` });
  await reaches("interrupted");
  await earlier.close();
  await sendSignal(store, { threadId, name: "go", payload: 1, options: {} }, systemPorts);

  runsFetch(cleanup.use(new ClusterConfig(options)).coordinator(store), { access: "open" });

  await reaches("succeeded");
  expect((await store.getRun(runId))?.state.woken).toMatchObject({ attempt: 2 });
});

test("serveRuns adopts a stranded run without any request", async () => {
  await using cleanup = new AsyncDisposableStack();
  const store = createSharedSaver();
  const worker = await serveWorker({ listen: "127.0.0.1:0", store, graphs, drainMs: 0 });
  cleanup.defer(async () => void (await worker.close()));
  const earlier = cleanup.use(new ClusterConfig({ ...unreachable, takeoverMs: 1_000 }));
  const { runId } = await earlier.coordinator(store).runs.submit({ graph: "greet", input: {} });
  await earlier.close();

  const workers = [formatAddress(worker.address)];
  const cluster = cleanup.use(new ClusterConfig({ ...unreachable, workers, takeoverMs: 1_000, recoverOnStart: true }));
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator: cluster.coordinator(store) });
  cleanup.defer(() => server.close());
  await until(async () => (await store.getRun(runId))?.state.outcome, { what: "the run's end", timeoutMs: 25_000 });
  expect((await store.getRun(runId))?.state.status).toBe("succeeded");
});
