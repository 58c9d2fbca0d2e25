/** Tests clusters in which every connection uses mutual TLS. */
import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, test } from "vitest";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { freeAddresses } from "../../../support/free-port.ts";
import { certificate } from "../../../support/network/tls.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { hog } from "../graphs.ts";
import { bindGraph } from "../support/bind-graph.ts";
import { Cluster, readyz } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { startRelay } from "../support/load-generator.ts";

const { authority, worker, client } = certificate;
const flags = ["--tls-cert", worker.cert, "--tls-key", worker.key, "--tls-ca", authority];
const tls = { ...client, ca: authority };

test.concurrent.each([1, 2])(
  "carries runs and liveness signals over mTLS with %i worker processes",
  async (processes) => {
    await using cluster = await Cluster.open("sqlite");
    const { address } = await cluster.startWorker({ flags, ...(processes > 1 ? { processes } : {}) });
    const coordinator = cluster.coordinator([address], { tls });
    await cluster.ready(coordinator, processes);
    const graph = bindGraph(hog, coordinator, cluster.saver);
    const handle = await graph.start({ ms: 6_000, attempts: 1, idle: !isLong }, { threadId: "t", runId: "hog" }, []);
    cluster.accepted.push("hog");
    // This exceeds the 3 s heartbeat timeout, after which the run would otherwise be handed off.
    const isBlocked = () => coordinator.workers().some(({ loopDelayMs }) => loopDelayMs > 3_500);
    await until(isBlocked, { what: "the liveness signal", timeoutMs: 30_000 });
    expect(await handle.end).toMatchObject({ status: "succeeded", attempt: 1 });
    expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(1), repeatedInFlight: 0 });
  },
);

test("authenticates peers and applications with certificates and tokens", async () => {
  await using cluster = await Cluster.open("sqlite");
  const tokens = join(cluster.folder, "tokens");
  const peerToken = "0123456789abcdef-peer";
  const token = "0123456789abcdef-app";
  await writeFile(tokens, `peer ${peerToken} read,run,work,admin\napp ${token} read,run\n`);
  const env = { AGENTMATIC_TOKEN: peerToken };
  const secureFlags = [...flags, "--tokens", tokens];
  const peers = await freeAddresses(3);
  const started = peers.map(async (listen, index) => {
    const dataDir = join(cluster.folder, `peer-${index}`);
    await mkdir(dataDir);
    return await cluster.startWorker({
      listen,
      env,
      flags: [...secureFlags, "--peers", peers.join(), "--data-dir", dataDir],
    });
  });
  for (const peer of await Promise.all(started)) {
    await until(async () => (await readyz(peer)) === 200, {
      what: "a peer to be ready",
      everyMs: 100,
      timeoutMs: 60_000,
    });
  }
  await using config = new ClusterConfig({ topology: "p2p", peers, consensus: "raft", tls, token });
  const application = config.runner({ saver: cluster.saver, graph: { name: "", version: "" } });
  const run = await startRelay(cluster, application, "r0", { rounds: 2, width: 2, ms: 5 });
  expect(await run.end).toMatchObject({ status: "succeeded" });
  expect(await cluster.verdict()).toMatchObject(cleanVerdict(1));
});
