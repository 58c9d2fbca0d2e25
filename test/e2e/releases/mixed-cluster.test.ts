// @isolate loads other releases of the package
/** Workers, coordinators, peers and applications of the previous release share a Postgres store with those of this checkout. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { loadPublicApi } from "../../integration/compatibility/checkout.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { createDatabase } from "../../support/postgres.ts";
import { run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { checkoutRelease, previousRelease, type Release } from "../../support/releases.ts";
import { isLong, sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { createGraphs, region } from "./mixed-graphs.ts";

type Version = Release | "current";

const upgrade: [from: Version, to: Version] = [previousRelease, "current"];
const changes: (typeof upgrade)[] = [upgrade, ["current", previousRelease]];
const timeoutMs = 90_000;
const order = { graph: "order", threadId: "t", runId: "r", input: {}, context: { residency: { regions: ["eu"] } } };
const shipped = { output: { log: ["charge", "pack", "ship fast"] } };

test.each(isLong ? [upgrade] : [])(
  "a run survives the replacement of a killed worker and coordinator: %s by %s",
  async (from, to) => {
    const cluster = await createCluster(from);
    const [first, second] = cluster.addresses as [string, string];
    const worker = await cluster.startWorker(from, first);
    const before = await cluster.startCoordinator(from, to);
    await before.runs.submit({ ...order, events: ["updates"] });
    await until(
      async () => (await cluster.saver.get("t", ""))?.writes.some(({ taskId }) => taskId.endsWith("|charge")),
      {
        what: "the charge to be stored",
        timeoutMs,
      },
    );
    await cluster.startWorker(to, second);
    await worker.kill();
    await cluster.waitForEffect(`pack on ${to}`);
    await before.process.kill();

    const { runs } = await cluster.startCoordinator(to, from);
    cluster.finishPacking();
    expect(await runs.wait("r")).toMatchObject({ interrupts: [{ value: "how?" }] });
    const { runId } = await runs.resume({ threadId: "t", answer: "fast" });
    expect(await runs.wait(runId)).toMatchObject(shipped);
    expect((await cluster.saver.getRun(runId))?.spec.residency?.regions).toContain(region);
    expect(cluster.effects()).toEqual([`charge on ${from}`, `pack on ${from}`, `pack on ${to}`, `ship fast on ${to}`]);
  },
);

test.each(sampled<Version>([previousRelease, "current"]))(
  "the previous release's worker gets no run that a killed newer one began, under a coordinator of %s",
  async (coordinator) => {
    const cluster = await createCluster(coordinator);
    const { api, saver, folder } = cluster;
    const [first, second] = cluster.addresses as [string, string];
    const worker = await cluster.startWorker("current", first);
    const config = new api.ClusterConfig({ topology: "coordinator-worker", workers: [first, second], region });
    onTestFinished(() => config.close());
    const { plan } = createGraphs(api, folder, "the application").order;
    const graph = new api.CompiledGraph(plan, { checkpointer: saver, cluster: config });
    const { runs } = config.coordinator(saver);
    const paused = graph.invoke({}, { threadId: "t", runId: "r" });
    await cluster.waitForEffect("pack on current");
    await cluster.startWorker(previousRelease, second);
    await worker.kill();

    const namesRelease = async () => /agentmatic-0\.8|release 0\.7/.test((await runs.get("r")).waiting?.message ?? "");
    await until(namesRelease, { what: "the reason for the wait", timeoutMs });
    cluster.finishPacking();
    await cluster.startWorker("current", first);
    await paused;
    expect(await graph.invoke(new api.Command({ resume: "fast" }), { threadId: "t" })).toEqual(shipped.output);
    expect(cluster.effects().filter((effect) => !effect.endsWith("on current"))).toEqual([]);
  },
);

test.each(changes)("an application of %s uses a worker of %s", async (from, to) => {
  const cluster = await createCluster(from);
  const { api, saver, folder } = cluster;
  const workers = cluster.addresses.slice(0, 1);
  await cluster.startWorker(to, workers[0]!);
  const config = new api.ClusterConfig({ topology: "coordinator-worker", workers, region });
  onTestFinished(() => config.close());
  const graphs = createGraphs(api, folder, "the application");
  const graph = new api.CompiledGraph(graphs.order.plan, { checkpointer: saver, cluster: config });
  cluster.finishPacking();
  await graph.invoke({}, { threadId: "t" });
  expect(await graph.invoke(new api.Command({ resume: "fast" }), { threadId: "t" })).toEqual(shipped.output);

  const agent = graphs.agentBuilder.checkpoint(saver).cluster(config).build();
  await agent.invoke("Refund it.", { threadId: "chat" });
  let text = "";
  for await (const [chunk] of agent.stream(new api.Command({ resume: true }), {
    threadId: "chat",
    streamMode: "messages",
  }))
    if (chunk.type === "text-delta") text += chunk.delta;
  expect(text).toBe("It is refunded.");
  expect(cluster.effects().slice(3)).toEqual([`refund on ${to}`]);
});

test.each(isLong ? changes : [])("two peers of %s share a Raft group with one of %s", async (from, to) => {
  const cluster = await createCluster(from);
  const { addresses, folder, api } = cluster;
  const peers = await Promise.all(
    addresses.map((address, index) => {
      const flags = ["--peers", addresses.join(), "--id", address, "--data-dir", join(folder, `peer-${index}`)];
      return cluster.startWorker(index === 2 ? to : from, address, [...flags, "--new-cluster"]);
    }),
  );
  const config = new api.ClusterConfig({ topology: "p2p", peers: addresses, region });
  onTestFinished(() => config.close());
  const { runs } = config;
  cluster.finishPacking();
  await runs.submit(order);
  await runs.wait("r");
  // From here on, a quorum needs both releases.
  await peers[0]!.kill();
  const { runId } = await runs.resume({ threadId: "t", answer: "fast" });
  expect(await runs.wait(runId)).toMatchObject(shipped);
  expect(cluster.effects()).toHaveLength(3);
});

test.each([previousRelease])("doctor warns about a worker of %s", async (release) => {
  const cluster = await createCluster(release);
  const address = cluster.addresses[0]!;
  await cluster.startWorker(release, address);
  const args = [join(root, "bin/agentmatic.ts"), "doctor", "--json", "--workers", address, "--store", cluster.url];
  const { output } = await run(process.execPath, args, { cwd: cluster.folder, timeoutMs });
  expect(output).toContain(`${address} runs agentmatic ${release},`);
});

/** Sets up a store with the given version, whose package is `api`. */
async function createCluster(version: Version) {
  const url = await createDatabase();
  const folder = createProject({ effects: "" });
  const addresses = await freeAddresses(3);
  const api = await loadApi(version);
  const saver = new api.PostgresSaver({ url, region });
  onTestFinished(() => saver.close());
  await saver.setup();

  const effects = () => readFileSync(join(folder, "effects"), "utf8").split("\n").filter(Boolean);
  const startProcess = async (version: Version, args: readonly string[], ready: RegExp) => {
    const env = { CHECKOUT: checkoutOf(version), FOLDER: folder, LABEL: version };
    const child = await start(process.execPath, args, { cwd: folder, env });
    onTestFinished(() => child[Symbol.asyncDispose]());
    await child.line(ready, { timeoutMs });
    return child;
  };
  return {
    url,
    folder,
    addresses,
    api,
    saver,
    effects,
    waitForEffect: (effect: string) => until(() => effects().includes(effect), { what: effect, timeoutMs }),
    finishPacking: () => writeFileSync(join(folder, "packed"), ""),
    startWorker(version: Version, address: string, flags: readonly string[] = []) {
      const program = join(checkoutOf(version), "bin/agentmatic-worker.ts");
      const graphs = join(import.meta.dirname, "worker-module.ts");
      const args = ["--listen", address, "--graphs", graphs, "--store", url, "--region", region, ...flags];
      return startProcess(version, [program, ...args], /listening on/);
    },
    async startCoordinator(version: Version, clientVersion: Version) {
      const [listen = ""] = await freeAddresses(1);
      const args = [join(import.meta.dirname, "coordinator-child.ts"), url, listen, ...addresses.slice(0, 2)];
      const process = await startProcess(version, args, /^ready$/);
      const runs = (await loadApi(clientVersion)).connectRuns(listen, { region });
      onTestFinished(() => runs.close());
      return { process, runs };
    },
  };
}

function checkoutOf(version: Version): string {
  return version === "current" ? root : checkoutRelease(version);
}

function loadApi(version: Version) {
  return loadPublicApi(checkoutOf(version), [".", "./cluster", "./postgres", "./testing"]);
}
