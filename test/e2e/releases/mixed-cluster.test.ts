// @isolate loads other releases of the package
/** Workers, coordinators, peers and applications of a release share a Postgres store with those of this checkout. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { loadPublicApi } from "../../integration/compatibility/checkout.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { createDatabase } from "../../support/postgres.ts";
import { run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { checkoutRelease, type Release, releases } from "../../support/releases.ts";
import { isLong, sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { createGraphs, region } from "./mixed-graphs.ts";

type Version = Release | "current";

/** An upgrade from each release and a rollback to it, the latest release first. */
const changes = releases.toReversed().flatMap((release): [from: Version, to: Version][] => [
  [release, "current"],
  ["current", release],
]);
const timeoutMs = 90_000;
const order = { graph: "order", threadId: "t", runId: "r", input: {}, context: { residency: { regions: ["eu"] } } };
const shipped = { output: { log: ["charge", "pack", "ship fast"] } };

test.each(sampled(changes, 2))(
  "a run survives the replacement of a killed worker and coordinator: %s by %s",
  async (from, to) => {
    const cluster = await createCluster(from);
    const [first, second] = cluster.addresses as [string, string];
    const worker = await cluster.startWorker(from, first);
    const before = await cluster.startCoordinator(from, to);
    await before.runs.submit({ ...order, events: ["updates"] });
    await until(async () => (await cluster.saver.get("t", ""))?.writes.length, {
      what: "the charge to be stored",
      timeoutMs,
    });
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

test.each(sampled(changes, releases.length, 1))("an application of %s uses a worker of %s", async (from, to) => {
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
  const asked = agent.invoke("Refund it.", { threadId: "chat" });
  // A worker without tool fingerprints cannot prove that it has the application's approval settings.
  if (to === "0.1.0") return await expect(asked).rejects.toMatchObject({ code: "FailedPrecondition" });
  await asked;
  let text = "";
  for await (const [chunk] of agent.stream(new api.Command({ resume: true }), {
    threadId: "chat",
    streamMode: "messages",
  }))
    if (chunk.type === "text-delta") text += chunk.delta;
  expect(text).toBe("It is refunded.");
  expect(cluster.effects().slice(3)).toEqual([`refund on ${to}`]);
});

test("after a rollback of the workers, only the run that 0.3 would misread waits for a newer one", async () => {
  const cluster = await createCluster("current");
  const [first, second] = cluster.addresses as [string, string];
  const [worker, { runs }] = await Promise.all([
    cluster.startWorker("current", first),
    cluster.startCoordinator("current", "current"),
  ]);
  cluster.finishPacking();
  for (const graph of ["order", "nested"]) {
    await runs.submit({ ...order, graph, threadId: graph, runId: graph });
    await runs.wait(graph);
  }
  await cluster.startWorker("0.3.0", second);
  await worker.kill();

  const nested = await runs.resume({ threadId: "nested", answer: "fast" });
  const plain = await runs.resume({ threadId: "order", answer: "fast" });

  expect(await runs.wait(plain.runId)).toMatchObject(shipped);
  const namesCapability = async () => (await runs.get(nested.runId)).waiting?.message.includes("call-identity");
  await until(namesCapability, { what: "the reason for the wait", timeoutMs });
  await cluster.startWorker("current", first);
  expect((await runs.wait(nested.runId)).run.status).toBe("succeeded");
  expect(cluster.effects().slice(2)).toEqual(["charge on current", "ship fast on 0.3.0"]);
});

test("a worker of 0.4 gets no named run, although it serves the same version", async () => {
  const cluster = await createCluster("current");
  const [first, second] = cluster.addresses as [string, string];
  const [worker, , { runs }] = await Promise.all([
    cluster.startWorker("current", first),
    cluster.startWorker("0.4.0", second),
    cluster.startCoordinator("current", "current"),
  ]);
  // A coordinator learns from its workers that a graph is named, so it must have reached the newer one.
  const hasBothWorkers = async () => (await runs.workers()).workers.length === 2;
  await until(hasBothWorkers, { what: "both workers", timeoutMs });
  const threads = ["a", "b", "c", "d"];
  for (const id of threads) await runs.submit({ ...order, graph: "invoice", threadId: id, runId: id });
  for (const id of threads) await runs.wait(id);
  await worker.kill();

  const { runId } = await runs.resume({ threadId: "a", answer: "fast" });

  const namesCapability = async () => (await runs.get(runId)).waiting?.message.includes("named-replay");
  await until(namesCapability, { what: "the reason for the wait", timeoutMs });
  await cluster.startWorker("current", first);
  expect((await runs.wait(runId)).run.status).toBe("succeeded");
  expect(cluster.effects()).toEqual([...threads.map(() => "charge on current"), "ship fast on current"]);
});

test("a workflow that a worker of 0.5 has begun is retried from a task, but not on that worker", async () => {
  const cluster = await createCluster("current");
  const [first, second] = cluster.addresses as [string, string];
  const [, { runs }] = await Promise.all([
    cluster.startWorker("0.5.0", second),
    cluster.startCoordinator("current", "current"),
  ]);
  await until(async () => (await runs.workers()).workers.length === 1, { what: "the worker", timeoutMs });
  await runs.submit({ ...order, graph: "invoice" });
  await runs.wait("r");
  await runs.wait((await runs.cancel("r")).runId);

  const { runId } = await runs.retry("r", { from: { name: "charge" } });

  const namesCapability = async () => (await runs.get(runId)).waiting?.message.includes("retry-from");
  await until(namesCapability, { what: "the reason for the wait", timeoutMs });
  await cluster.startWorker("current", first);
  await runs.wait(runId);
  await runs.wait((await runs.resume({ threadId: "t", answer: "fast" })).runId);
  expect(cluster.effects()).toEqual(["charge on 0.5.0", "charge on current", "ship fast on current"]);
});

test("a run that has taken a patch waits for that code, although a worker of 0.5 serves the same version", async () => {
  const cluster = await createCluster("current");
  const [first, second] = cluster.addresses as [string, string];
  const [worker, { runs }] = await Promise.all([
    cluster.startWorker("current", first),
    cluster.startCoordinator("current", "current"),
  ]);
  for (const id of ["paid", "dropped"]) {
    await runs.submit({ ...order, graph: "payment", threadId: id, runId: id });
    await runs.wait(id);
  }
  await cluster.startWorker("0.5.0", second);
  await worker.kill();

  const { runId } = await runs.resume({ threadId: "paid", answer: "fast" });

  const namesPatch = async () => (await runs.get(runId)).waiting?.message.includes('the patch "new-provider"');
  await until(namesPatch, { what: "the reason for the wait", timeoutMs });
  expect((await runs.wait((await runs.cancel("dropped")).runId)).run.status).toBe("cancelled");
  await cluster.startWorker("current", first);
  expect(await runs.wait(runId)).toMatchObject({ output: "fast" });
  expect(cluster.effects()).toEqual(["new provider on current", "new provider on current"]);
});

const changesWithWaits = changes.filter((versions) => !versions.includes("0.1.0"));

test.each(sampled(changesWithWaits))(
  "a wait and a schedule of %s continue under a coordinator of %s",
  async (from, to) => {
    const cluster = await createCluster(from);
    await cluster.startWorker(from, cluster.addresses[0]!);
    const before = await cluster.startCoordinator(from, from);
    await before.runs.submit({ ...order, graph: "reminder" });
    await before.runs.wait("r");
    await before.runs.putSchedule({ scheduleId: "s", atMs: Date.now() + 2_000, run: { graph: "order", input: {} } });
    await before.process.kill();

    const { runs } = await cluster.startCoordinator(to, from);
    await runs.signal({ threadId: "t", name: "name", payload: "Ada" });
    await cluster.waitForEffect(`remind Ada on ${from}`);
    await cluster.waitForEffect(`pack on ${from}`);
    expect(cluster.effects()).toHaveLength(3);
  },
);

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

const releasesWithoutDeltas: readonly Release[] = ["0.2.0", "0.1.0"];

test.each(sampled(releasesWithoutDeltas))(
  "a worker of %s is refused once the store has object deltas",
  async (release) => {
    const cluster = await createCluster("current");
    await cluster.startWorker("current", cluster.addresses[0]!);
    const replaced = await cluster.startWorker("current", cluster.addresses[1]!);
    const { runs, process } = await cluster.startCoordinator("current", "current");
    let count = 0;
    const addFile = async () => {
      const input = { files: { [`file${count++}`]: "x".repeat(4_096) } };
      const { runId } = await runs.submit({ graph: "archive", threadId: "t", input });
      expect((await runs.wait(runId)).run.status).toBe("succeeded");
      return (await cluster.saver.get("t", ""))?.checkpoint.pieces.files?.length;
    };
    await until(addFile, { what: "the first delta", timeoutMs });
    await replaced.kill();
    await cluster.startWorker(release, cluster.addresses[1]!);
    await until(() => process.output.includes("object deltas"), { what: "the refusal", timeoutMs });
    await addFile();
  },
);

test.each(sampled(releases.toReversed()))("doctor warns about a worker of %s", async (release) => {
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
