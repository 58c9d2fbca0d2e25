/** Tests a worker whose environment enables encryption, with applications that do and do not encrypt. */
import { readdirSync, readFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, it } from "vitest";
import { ClusterConfig } from "../../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../../adapters/host/network/address.ts";
import { node } from "../../../../../adapters/node/runtime.ts";
import { SqliteSaver } from "../../../../../adapters/sqlite/mod.ts";
import { serveWorker } from "../../../../../adapters/worker/serve-worker.ts";
import { Annotation, type Saver, START, StateGraph } from "../../../../../src/mod.ts";
import { silentLogger } from "../../../../../src/ports.ts";
import { encrypted, KeyRing } from "../../../../../src/storage/savers.ts";
import { mentioning } from "../../../../support/error-matchers.ts";
import { run } from "../../../../support/process.ts";
import { until } from "../../../../support/wait.ts";

const marker = "a customer's secret";
const keys = `k1:${Buffer.alloc(32, 7).toString("base64")}`;
const closers: (() => Promise<unknown>)[] = [];
let folder = "";

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-encrypted-worker-"));
});
afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
  await rm(folder, { recursive: true, force: true });
});

function graph() {
  return new StateGraph({ text: Annotation<string>(), answer: Annotation<string>() })
    .addNode("answer", ({ text }) => ({ answer: `${text}, answered` }))
    .addEdge(START, "answer");
}

async function startWorker(env: Record<string, string>): Promise<string> {
  const runtime = { ...node, env, ports: { ...node.ports, logger: silentLogger } };
  const graphs = { graph: graph().compile({ name: "answers" }) };
  const store = `sqlite:${join(folder, "store.db")}`;
  const server = await serveWorker(runtime, { listen: "127.0.0.1:0", graphs, store });
  closers.push(() => server.close({ drainMs: 0 }));
  return formatAddress(server.address);
}

/** Compiles the graph as an application that dispatches to the worker. */
function application(address: string, wrap: (saver: Saver) => Saver) {
  const cluster = new ClusterConfig({
    topology: "coordinator-worker",
    workers: [address],
    ports: { ...node.ports, logger: silentLogger },
  });
  const saver = new SqliteSaver({ path: join(folder, "store.db") });
  closers.push(() => saver.close());
  const checkpointer = wrap(saver);
  const compiled = graph().compile({ name: "answers", checkpointer, cluster });
  const coordinator = cluster.coordinator(checkpointer);
  closers.push(() => coordinator.close());
  return { compiled, coordinator };
}

it("executes runs for an application with the same keys, and stores no plaintext", async () => {
  const address = await startWorker({ AGENTMATIC_ENCRYPTION_KEYS: keys });
  const { compiled } = application(address, (saver) => encrypted(saver, { keys: KeyRing.parse(keys) }));
  const answer = await compiled.invoke({ text: marker }, { threadId: "t" });
  expect(answer).toEqual({ text: marker, answer: `${marker}, answered` });
  expect((await compiled.getState({ threadId: "t" }))?.values).toEqual(answer);
  for (const name of readdirSync(folder)) expect(readFileSync(join(folder, name)).includes(marker), name).toBe(false);
});

it("reports a store mismatch to an application that does not encrypt", async () => {
  const address = await startWorker({ AGENTMATIC_ENCRYPTION_KEYS: keys });
  const { compiled, coordinator } = application(address, (saver) => saver);
  const controller = new AbortController();
  const call = compiled.invoke({ text: "nothing" }, { threadId: "t", signal: controller.signal }).catch(() => {});
  await until(() => coordinator.problems().size > 0, { what: "the stores to be compared" });
  const problem = coordinator.problems().get(address);
  const message = mentioning("+encrypted");
  expect(problem).toMatchObject({ code: "FailedPrecondition", message });
  controller.abort();
  await call;
});

it("the CLI reports an invalid key in one line that has the variable's name but not its value", async () => {
  const program = join(import.meta.dirname, "../../../../../bin/agentmatic-worker.ts");
  const graphs = join(import.meta.dirname, "../../../../fixtures/graphs.ts");
  const env = { AGENTMATIC_ENCRYPTION_KEYS: "k1:hunter2!" };
  const args = ["--disable-warning=ExperimentalWarning", program, "--graphs", graphs, "--store", "memory:"];
  const { code, output } = await run(process.execPath, args, { cwd: folder, env });
  expect(code).toBe(2);
  expect(output.trim()).toMatch(/^agentmatic-worker: AGENTMATIC_ENCRYPTION_KEYS: .*k1.*$/);
  expect(output).not.toContain("hunter2");
});

it("does not start with an empty or invalid key variable", async () => {
  const message = expect.stringContaining("AGENTMATIC_ENCRYPTION_KEYS");
  for (const AGENTMATIC_ENCRYPTION_KEYS of ["", "k1:short"]) {
    await expect(startWorker({ AGENTMATIC_ENCRYPTION_KEYS })).rejects.toMatchObject({
      code: "InvalidArgument",
      message,
    });
  }
});
