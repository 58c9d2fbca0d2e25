/** Every client that shares the store reaches a worker or peer that the cluster secret protects, and no other does. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import type { ServeWorkerOptions } from "../../../../adapters/host/options/worker-options.ts";
import { node } from "../../../../adapters/node/runtime.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { serveWorker } from "../../../../adapters/worker/serve-worker.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { parseTokens, tokenAccess } from "../../../../src/run/auth/bearer-tokens.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { freeAddresses } from "../../../support/free-port.ts";
import { run } from "../../../support/process.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Cannot connect to worker", "Connected to worker", "became the Raft leader");

const cli = join(import.meta.dirname, "../../../../bin/agentmatic.ts");
let beforeShout = async () => {};
const builder = new StateGraph({ text: Annotation<string>() })
  .addNode("shout", async ({ text }) => beforeShout().then(() => ({ text: text.toUpperCase() })))
  .addEdge(START, "shout");
const shout = builder.compile({ name: "shout" });

function createStore() {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-secret-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return { folder, store: `sqlite:${join(folder, "store.db")}` };
}

/** Listens on loopback, as a child of `--processes` does whose parent has a public port. */
async function startExposed(store: string, options: Partial<ServeWorkerOptions> = {}) {
  const slot = { index: 0, count: 1, port: 0, exposure: "network", secret: "" } as const;
  const worker = await serveWorker(
    node,
    { listen: "127.0.0.1:0", graphs: [shout], store, busyMs: 0, ...options },
    slot,
  );
  onTestFinished(() => worker.close({ drainMs: 0 }));
  return { worker, address: `127.0.0.1:${worker.address.port}` };
}

function bind(store: string, cluster: ClusterConfig) {
  const checkpointer = SqliteSaver.fromUrl(store);
  onTestFinished(() => cluster.close().then(() => checkpointer.close()));
  return builder.compile({ name: "shout", checkpointer, cluster });
}

async function statusOf(address: string, method: string, token?: string): Promise<number> {
  const headers = { "content-type": "application/json", ...(token && { authorization: `Bearer ${token}` }) };
  const response = await fetch(`http://${address}/${method}`, { method: "POST", headers, body: "{}" });
  await response.body?.cancel();
  return response.status;
}

const describeCall = "agentmatic.v1.WorkerService/Describe";
const workersAt = (...workers: string[]) => ({ topology: "coordinator-worker", workers }) as const;
const command = (store: string, ...args: string[]) => run(process.execPath, [cli, ...args, "--store", store]);

test("a worker serves apps, coordinators, doctor and health checks, and refuses others", async () => {
  const { store } = createStore();
  const { address } = await startExposed(store);
  await using app = createApp({ graphs: { shout }, store, cluster: new ClusterConfig(workersAt(address)) });
  await app.start();
  for (const graph of [app.graphs.shout, bind(store, new ClusterConfig(workersAt(address)))])
    expect(await graph.invoke({ text: "hi" }, { threadId: crypto.randomUUID() })).toEqual({ text: "HI" });
  expect(await command(store, "doctor", "--workers", address)).toMatchObject({ code: 0 });
  expect(await statusOf(address, "grpc.health.v1.Health/Check")).toBe(200);
  expect(await statusOf(address, describeCall)).toBe(401);
  const stranger = bind(createStore().store, new ClusterConfig(workersAt(address)));
  await expect(stranger.invoke({ text: "hi" }, { threadId: "t" })).rejects.toThrow(
    errorWith("FailedPrecondition", {}, "Store mismatch"),
  );
});

test("tokens replace the secret, and a client with a token reaches both kinds of worker", async () => {
  const { store } = createStore();
  const token = "0123456789abcdef";
  const listed = await startExposed(store, { access: tokenAccess(parseTokens(`app ${token} read,run,work`)) });
  expect((await command(store, "token")).output).toContain("no cluster secret");
  const signed = await startExposed(store);
  for (const { address } of [listed, signed]) {
    const graph = bind(store, new ClusterConfig({ ...workersAt(address), token }));
    expect(await graph.invoke({ text: "hi" }, { threadId: address })).toEqual({ text: "HI" });
  }
  const withoutToken = bind(store, new ClusterConfig(workersAt(listed.address)));
  await expect(withoutToken.invoke({ text: "hi" }, { threadId: "t" })).rejects.toThrow(errorWith("FailedPrecondition"));
});

test("agentmatic token prints a bearer token, and --rotate revokes it without repeating a running step", async () => {
  const { store } = createStore();
  const { address } = await startExposed(store);
  const print = async (...args: string[]) => /^\w{90,}$/m.exec((await command(store, "token", ...args)).output)![0];
  const old = await print();
  expect(await statusOf(address, describeCall, old)).toBe(200);

  const gate = Promise.withResolvers<void>();
  let calls = 0;
  beforeShout = () => (calls++ === 0 ? gate.promise : Promise.resolve());
  const levels: string[] = [];
  const logger = { log: (level: string, message: string) => message === "Connected to worker" && levels.push(level) };
  const graph = bind(store, new ClusterConfig({ ...workersAt(address), ports: { ...systemPorts, logger } }));
  const running = graph.invoke({ text: "hi" }, { threadId: "t" });
  await until(() => calls === 1, { what: "the step" });
  const current = await print("--rotate");
  await until(async () => (await statusOf(address, describeCall, current)) === 200, { what: "the new secret" });
  expect(await statusOf(address, describeCall, old)).toBe(503);
  await until(() => levels.length === 2, { what: "the reconnection" });
  gate.resolve();
  expect([await running, calls, levels]).toEqual([{ text: "HI" }, 1, ["info", "debug"]]);
});

test("Raft peers reach each other, and serve only the apps that share their store", async () => {
  const { store, folder } = createStore();
  const peers = await freeAddresses(3);
  const started = await Promise.all(
    peers.map((listen, index) =>
      startExposed(store, {
        listen,
        peer: { peers, id: listen, consensus: "raft", dataDir: join(folder, `${index}`) },
      }),
    ),
  );
  await until(() => started.every(({ worker }) => worker.ready().ok), { what: "the election" });
  await using app = createApp({ graphs: { shout }, store, cluster: new ClusterConfig({ topology: "p2p", peers }) });
  await app.start();
  expect((await app.runs.list()).runs).toEqual([]);
  for (const graph of [app.graphs.shout, bind(store, new ClusterConfig({ topology: "p2p", peers }))])
    expect(await graph.invoke({ text: "hi" }, { threadId: crypto.randomUUID() })).toEqual({ text: "HI" });
  expect((await fetch(`http://${peers[0]}/runs`)).status).toBe(401);
});
