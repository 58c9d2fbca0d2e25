/** Durable waits through the runs API, on both topologies. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe, expect, it, vi } from "vitest";
import { ClusterConfig, connectRuns, serveRuns } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { Annotation, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { dataApiOf } from "../../../src/run/api/data-api-of.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { scopeRunsToTenant } from "../../../src/run/auth/tenant-isolation.ts";
import { erase, ThreadExpiry } from "../../../src/storage/savers.ts";
import { collect } from "../../support/collect.ts";
import { freeAddresses } from "../../support/free-port.ts";

const hour = 3_600_000;
const builder = new StateGraph({ napMs: Annotation<number>(), paid: Annotation<unknown>() })
  .addNode("pay", async ({ napMs = 0 }, ctx) => {
    await ctx.sleep(napMs);
    return { paid: await ctx.waitForSignal("paid", { timeoutMs: hour }) };
  })
  .addEdge(START, "pay");
const graphs = [builder.compile({ name: "order" })];

const stack = new AsyncDisposableStack();
afterAll(() => stack.disposeAsync());
const closing = <T extends { close(): unknown }>(resource: T) =>
  stack.adopt(resource, async () => void (await resource.close()));

async function startCluster(topology: "p2p" | "coordinator-worker", consensus: "store" | "raft" = "store") {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-waits-"));
  stack.defer(() => rm(folder, { recursive: true, force: true }));
  const store = `sqlite://${folder}/runs.db`;
  const saver = closing(SqliteSaver.fromUrl(store));
  const [listen = ""] = await freeAddresses(1);
  const peer = { peers: [listen], consensus };
  const storage = consensus === "raft" ? { dataDir: join(folder, "raft") } : {};
  const worker = closing(
    await serveWorker({
      listen,
      store,
      graphs,
      drainMs: 0,
      ...(topology === "p2p" ? { peer: { ...peer, ...storage } } : {}),
    }),
  );
  await vi.waitUntil(() => worker.ready().ok, { timeout: 30_000 });
  const cluster = closing(
    new ClusterConfig(topology === "p2p" ? { topology, ...peer } : { topology, workers: [listen] }),
  );
  const server =
    topology === "p2p"
      ? undefined
      : closing(await serveRuns({ listen: "127.0.0.1:0", coordinator: cluster.coordinator(saver) }));
  const address = server ? formatAddress(server.address) : listen;
  const graph = builder.compile({ name: "order", checkpointer: saver, cluster });
  return { topology, consensus, saver, address, graph, runs: closing(connectRuns(address)) };
}

async function startWaiting(runs: RunsApi, runId: string): Promise<void> {
  await runs.submit({ graph: "order", runId });
  await vi.waitUntil(async () => (await runs.get(runId)).waiting?.reason === "signal", { timeout: 20_000 });
}

describe.each([await startCluster("coordinator-worker"), await startCluster("p2p"), await startCluster("p2p", "raft")])(
  "$topology on $consensus",
  ({ saver, address, graph, runs }) => {
    it("streams through a sleep and a signal", async () => {
      await graph.signal("streamed", "paid", new Date(0));
      expect(await collect(graph.stream({ napMs: 20 }, { threadId: "streamed" }))).toEqual([
        { pay: { paid: new Date(0) } },
      ]);
    });

    it("shows a wait, and ends it with a signal over HTTP", async () => {
      await startWaiting(runs, "http");
      expect((await runs.get("http")).waiting).toMatchObject({ reason: "signal", untilMs: expect.any(Number) });
      expect((await runs.workers()).queueDepth).toBe(0);
      const signal = { name: "paid", payload: 5, idempotencyKey: "k" };
      const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(signal) };
      expect(await (await fetch(`http://${address}/threads/http/signals`, request)).json()).toEqual({
        duplicate: false,
      });
      expect((await runs.wait("http")).output).toEqual({ paid: 5 });
      expect(await runs.signal({ threadId: "http", ...signal })).toEqual({ duplicate: true });
    });

    it("holds input until the work ahead has timed out, and follows it through its own wait", async () => {
      const settings = { chainLimits: { timeoutMs: 700 } };
      await runs.submit({ graph: "order", runId: "held", input: { napMs: hour }, settings });
      await graph.signal("held", "paid", 3);
      expect(await collect(graph.stream({ napMs: 0 }, { threadId: "held", whenBusy: "hold" }))).toEqual([
        { pay: { paid: 3 } },
      ]);
      expect((await runs.wait("held")).run.error?.code).toBe("DeadlineExceeded");
    });

    it("cancels a wait, and retries it", async () => {
      await startWaiting(runs, "cancelled");
      const { runId } = await runs.cancel("cancelled");
      expect((await runs.wait(runId)).run.status).toBe("cancelled");
      await runs.signal({ threadId: "cancelled", name: "paid", payload: 1 });
      expect((await runs.wait((await runs.retry(runId)).runId)).output).toEqual({ paid: 1 });
    });

    it("keeps tenants apart, and erases their signals", async () => {
      const [acme, globex] = ["acme", "globex"].map((name) => scopeRunsToTenant(runs, name, systemPorts.ids)) as [
        RunsApi,
        RunsApi,
      ];
      await startWaiting(acme, "t");
      await dataApiOf(globex).signal({ threadId: "t", name: "paid", payload: "globex" });
      await dataApiOf(acme).signal({ threadId: "t", name: "paid", payload: "acme" });
      expect((await acme.wait("t")).output).toEqual({ paid: "acme" });
      expect((await saver.waits.readMail("globex/t")).messages).toHaveLength(1);
      for (const tenant of ["acme", "globex"]) await erase(saver, { tenant });
      for (const threadId of ["acme/t", "globex/t"])
        expect((await saver.waits.readMail(threadId)).messages).toEqual([]);
    });

    it("rejects a signal whose residency rule excludes the store", async () => {
      const sent = runs.signal({ threadId: "eu", name: "paid", context: { residency: "eu" } });
      await expect(sent).rejects.toMatchObject({ code: "ResidencyViolation" });
      expect((await saver.waits.readMail("eu")).messages).toEqual([]);
    });

    it("expires orphaned signals, but never a sleeping thread", async () => {
      await startWaiting(runs, "kept");
      await runs.signal({ threadId: "kept", name: "other" });
      await runs.signal({ threadId: "never-started", name: "paid" });
      const ports = { ...systemPorts, clock: { ...systemPorts.clock, wallMs: () => Date.now() + hour } };
      await new ThreadExpiry(saver, { ttlMs: hour / 2, expireInterrupted: true, ports }).sweep();
      expect(await saver.threads({ limit: 10 })).toEqual(["kept"]);
      const mail = await Promise.all(["kept", "never-started"].map((threadId) => saver.waits.readMail(threadId)));
      expect(mail.map(({ messages }) => messages.length)).toEqual([1, 0]);
    });
  },
);
