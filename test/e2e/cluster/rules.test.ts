/** A throttle, a priority, an app's task defaults and signals that start runs, on every store and topology. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { type AppOptions, createApp } from "../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { noteOf } from "../../../src/run/run-record.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { encrypted, KeyRing, RegionalSaver } from "../../../src/storage/savers.ts";
import { passedRunIdOf } from "../../../src/storage/waits/messages/stored-messages.ts";
import { freePort } from "../../support/free-port.ts";
import { createDatabase } from "../../support/postgres.ts";
import { until } from "../../support/wait.ts";
import { appOptions, perMs } from "./rule-graphs.ts";
import { Cluster } from "./support/cluster.ts";

const graphs = join(import.meta.dirname, "rule-graphs.ts");

async function expectRulesToApply(saver: Saver, options: Omit<AppOptions, "graphs">, zone = ""): Promise<void> {
  await using app = createApp({ ...appOptions, ...options });
  await app.start();
  const { paced, inbox } = app.graphs;
  const named = (name: string) => ({ runId: zone + name, ...(zone && { residency: "eu" }) });

  const runs = await Promise.all([0, 1, 2, 3, 4].map((index) => paced.submit(index, named(`paced-${index}`))));
  await Promise.all(runs.map((run) => run.result()));
  const records = await Promise.all(runs.map(async ({ id }) => (await saver.getRun(id))!));
  const starts = records.map(({ state }) => noteOf(state).startedAtMs!).sort((a, b) => a - b);
  for (const index of [2, 3, 4]) expect(starts[index]! - starts[index - 2]!).toBeGreaterThanOrEqual(perMs);
  expect(records[0]!.spec.priority).toBe("high");

  const send = (message: number) =>
    inbox.submit(message, { ...named(`inbox-${message}`), signal: ["message", message] });
  const first = await send(1);
  expect((await send(2)).id).toBe(first.id);
  await first.signal("close");
  expect(await first.result()).toBe(1);
  const nextId = passedRunIdOf((await saver.getRun(first.id))!.spec);
  await until(() => saver.getRun(nextId), { timeoutMs: 60_000, what: "the run for the second message" });
  await inbox.run(nextId).signal("close");
  expect(await inbox.run(nextId).result()).toBe(2);
}

test.each(["sqlite", "redis", "s3"] as const)(
  "an app on %s",
  async (kind) => {
    await using cluster = await Cluster.open(kind);
    await expectRulesToApply(cluster.saver, { store: cluster.url });
  },
  240_000,
);

test("an app on an encrypted Postgres store", async () => {
  await using inner = PostgresSaver.fromUrl(await createDatabase());
  const store = encrypted(inner, { keys: KeyRing.parse(`k:${btoa("k".repeat(32))}`) });
  await expectRulesToApply(store, { store });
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
  const config = new ClusterConfig({ topology: "p2p", peers, consensus: "raft" });
  await expectRulesToApply(cluster.saver, { store: cluster.url, cluster: config });
}, 240_000);

test("a separate worker in a zone", async () => {
  const [region, url] = ["eu-west-1", `${await createDatabase()}?agentmatic_zone=eu`];
  await using eu = await Cluster.open("postgres", { region, url });
  const { address } = await eu.startWorker({ graphs, region });
  await using inner = PostgresSaver.fromUrl(eu.url);
  const store = new RegionalSaver({ eu: inner });
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [address] });
  await expectRulesToApply(store, { store, cluster, region }, "eu::");
}, 240_000);
