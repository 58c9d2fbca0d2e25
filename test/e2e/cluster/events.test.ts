/** Events, declared run IDs and the cancellation of a paging job on every store and topology. */
import { join } from "node:path";
import postgres from "postgres";
import { expect, onTestFinished, test } from "vitest";
import { type AppOptions, createApp } from "../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { applyRepairs, previewRepairs } from "../../../src/run/api/repair/repair-runs.ts";
import { encrypted, KeyRing, RegionalSaver } from "../../../src/storage/savers.ts";
import { freePort } from "../../support/free-port.ts";
import { createDatabase } from "../../support/postgres.ts";
import { until } from "../../support/wait.ts";
import * as definitions from "./event-graphs.ts";
import { Cluster } from "./support/cluster.ts";

const graphs = join(import.meta.dirname, "event-graphs.ts");
const waiting = { timeoutMs: 60_000, everyMs: 50 };

async function expectEventsToWork(options: Omit<AppOptions<typeof definitions>, "graphs">, zone = ""): Promise<void> {
  await using app = createApp({ graphs: { ...definitions }, ...options });
  await app.start();
  const { purchased, uninstalled, receipt, sync } = app.graphs;
  const of = (tenant: string) => ({ tenant, runId: `${zone}${crypto.randomUUID()}`, ...(zone && { residency: "eu" }) });
  const publish = async (attempt: number) =>
    (await (await purchased.submit({ session: "s", attempt }, of("a"))).result()).started.receipt!;
  const receiptId = await publish(1);
  expect(await Promise.all([publish(2), publish(3)])).toEqual([receiptId, receiptId]);
  expect(await receipt.run(receiptId).result()).toEqual(["a", 1]);
  expect(receiptId.startsWith(`${zone}a/`)).toBe(true);
  if (!zone) {
    expect((await receipt.submit({ session: "s", attempt: 4 }, { tenant: "a" })).id).toBe(receiptId);
    const request = { graph: "receipt", input: { session: "s", attempt: 5 }, context: { tenant: "a" } };
    expect(await app.runs.submit(request)).toMatchObject({
      runId: receiptId,
      tenant: "a",
      submittedBy: expect.any(String),
    });
  }

  const cancelBy = {
    event: async (tenant: string) => await (await uninstalled.submit({}, of(tenant))).result(),
    filter: async (tenant: string) =>
      await applyRepairs(app.runs, await previewRepairs(app.runs, { action: "cancel", where: { tenant } })),
  };
  for (const [tenant, cancel] of Object.entries(cancelBy)) {
    const listSyncs = async () => (await app.runs.searchRuns({ graph: "sync", tenant, limit: 1_000 })).runs;
    await sync.submit(1, of(tenant));
    await until(async () => (await listSyncs()).length >= 3, { ...waiting, what: "a few pages" });
    await cancel(tenant);
    // A page that was being submitted is stored and then cancelled, so a later listing could find it unfinished again.
    const hasStopped = async () => {
      const statuses = (await listSyncs()).map(({ status }) => status);
      return statuses[0] === "cancelled" && statuses.every((status) => ["succeeded", "cancelled"].includes(status));
    };
    await until(hasStopped, { ...waiting, what: "the newest page to be cancelled, and all others to end" });
  }
}

test.each(["sqlite", "postgres", "redis", "s3"] as const)(
  "an app on %s",
  async (kind) => {
    await using cluster = await Cluster.open(kind);
    await expectEventsToWork({ store: cluster.url });
  },
  240_000,
);

test("a transaction repeats a declared ID with other input, in an encrypted store", async () => {
  const url = await createDatabase();
  await using inner = PostgresSaver.fromUrl(url);
  const store = encrypted(inner, { keys: KeyRing.parse(`k:${btoa("k".repeat(32))}`) });
  await expectEventsToWork({ store });
  await using app = createApp({ graphs: { ...definitions }, store });
  await app.start();
  const sql = postgres(url, { onnotice() {} });
  onTestFinished(() => sql.end());
  const submit = (attempt: number, user: string) =>
    sql.begin((tx) =>
      app.graphs.receipt.submit(
        { session: "t", attempt },
        { tenant: "a", user, transaction: (text) => tx.unsafe(text) },
      ),
    );
  await submit(1, "ada");
  expect(await (await submit(2, "bo")).result()).toEqual(["a", 1]);
}, 240_000);

test("Raft peers", async () => {
  await using cluster = await Cluster.open("postgres");
  const peers = [await freePort(), await freePort(), await freePort()].map((port) => `127.0.0.1:${port}`);
  const startPeer = (listen: string, index: number) => {
    const flags = ["--peers", peers.join(), "--id", listen, "--consensus", "raft"];
    return cluster.startWorker({
      graphs,
      listen,
      flags: [...flags, "--data-dir", join(cluster.folder, `peer-${index}`)],
    });
  };
  await Promise.all(peers.map(startPeer));
  await expectEventsToWork({
    store: cluster.url,
    cluster: new ClusterConfig({ topology: "p2p", peers, consensus: "raft" }),
  });
}, 240_000);

test("a separate worker in a zone", async () => {
  const [region, url] = ["eu-west-1", `${await createDatabase()}?agentmatic_zone=eu`];
  await using eu = await Cluster.open("postgres", { region, url });
  const { address } = await eu.startWorker({ graphs, region });
  const store = new RegionalSaver({ eu: PostgresSaver.fromUrl(eu.url) });
  onTestFinished(() => store.close());
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [address] });
  await expectEventsToWork({ store, cluster, region }, "eu::");
}, 240_000);
