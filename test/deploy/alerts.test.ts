/**
 * Causes incidents in a cluster of real processes, and checks what a real Prometheus makes of them with the shipped alerts
 * and the autoscaler's query. The tests share the cluster, and each adds to the damage.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import postgres from "postgres";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Cluster, type WorkerProcess } from "../e2e/cluster/support/cluster.ts";
import { freeAddresses } from "../support/free-port.ts";
import { root } from "../support/imports.ts";
import { Prometheus } from "../support/telemetry/prometheus.ts";
import { until } from "../support/wait.ts";

const timeoutMs = 120_000;
const readDeployFile = (path: string) => readFileSync(join(root, "deploy", path), "utf8");
const rules = readDeployFile("prometheus/alerts.yaml")
  .replace(/\[\d\w+\]/g, "[20s]")
  .replace(/offset \w+/g, "offset 20s")
  .replace(/for: \w+$/gm, "for: 2s");
const demandQuery = /query: (.*)/.exec(readDeployFile("kubernetes/components/keda/scaled-object.yaml"))![1]!;

const stack = new AsyncDisposableStack();
let cluster: Cluster;
let euWorker: WorkerProcess;
let usWorker: WorkerProcess;
let prometheus: Prometheus;
let server: string;
let serverMetrics: string;

beforeAll(async () => {
  cluster = stack.use(await Cluster.open("postgres", { region: "eu-west-1" }));
  const workers = await Promise.all(["eu-west-1", "us-east-1"].map((region) => cluster.startWorker({ region })));
  [euWorker, usWorker] = workers as [WorkerProcess, WorkerProcess];
  [server, serverMetrics] = (await freeAddresses(2)) as [string, string];
  const child = await cluster.spawn([
    ...[join(root, "bin", "agentmatic.ts"), "serve", "--store", cluster.url, "--region", "eu-west-1"],
    ...["--workers", workers.map(({ address }) => address).join(), "--listen", server, "--metrics", serverMetrics],
    ...["--queue-scope", "cluster", "--key-concurrency", "2"],
  ]);
  await child.line(/listening on/, { timeoutMs });
  const namespaces = { eu: [euWorker.metrics, serverMetrics], us: [usWorker.metrics] };
  prometheus = stack.use(await Prometheus.start(namespaces, rules));
  await untilValue("count(up == 1)", 3);
}, 300_000);

afterAll(() => stack.disposeAsync());

test("the server exports process metrics, but is not taken for a worker", async () => {
  await untilValue("count(agentmatic_info)", 2);
  for (const name of ["cpu_seconds_total", "memory_bytes", "event_loop_delay_seconds"])
    await untilValue(`count(agentmatic_${name}{instance="${serverMetrics}"})`, 1);
  // Rules are evaluated before the first scrape too, which can outlast the shortened `for`.
  await untilValue('absent(ALERTS{alertname="AgentmaticWorkersGone"})', 1);
  // A loaded machine may hold an event loop.
  expect([...(await prometheus.query('ALERTS{alertname!="AgentmaticEventLoopHeld"}')).keys()]).toEqual([]);
});

test("a backlog behind a tenant's limit is no demand", { timeout: timeoutMs * 2 }, async () => {
  await submit(30, { key: "acme" });
  await untilValue("min(agentmatic_queue_depth)", 28);
  await untilValue(demandOf("eu"), 2);
  await untilValue(demandOf("us"), 0);
  await untilFiring("AgentmaticRunsWait");
});

test("a backlog of EU runs is demand for the EU pool only", { timeout: timeoutMs * 2 }, async () => {
  await submit(24);
  await untilValue("min(agentmatic_queue_depth)", 38);
  await untilValue(demandOf("eu"), 26);
  await untilValue(demandOf("us"), 0);
});

test("runs that time out in the queue count as failed", { timeout: timeoutMs * 2 }, async () => {
  await submit(30, { timeout: 1_000 });
  await untilFiring("AgentmaticRunsFail");
  await untilValue('sum(agentmatic_runs_total{status="failed"})', 30);
});

test("a residency refusal fires an alert", { timeout: timeoutMs * 2 }, async () => {
  expect(await submit(1, { context: { residency: "us" } })).toEqual([403]);
  await untilFiring("AgentmaticResidencyRefusals");
});

test("the first crash of a worker fires an alert", { timeout: timeoutMs * 2 }, async () => {
  await euWorker.child.kill();
  await untilFiring("AgentmaticWorkersLost");
  await untilFiring("AgentmaticWorkersGone");
});

test("a read-only store fires an alert for rejected submissions", { timeout: timeoutMs * 2 }, async () => {
  await alterDatabase("SET default_transaction_read_only = on");
  await untilFiring("AgentmaticSubmissionsRejected", () => submit(1));
});

test("an unreachable store fires an alert without any traffic", { timeout: timeoutMs * 2 }, async () => {
  await alterDatabase("ALLOW_CONNECTIONS false");
  await untilFiring("AgentmaticStoreFails");
  expect(await submit(1)).toEqual([503]);
  await usWorker.child.line(/does not accept connections/, { timeoutMs });
});

/** Submits EU runs that outlast the test, and returns the HTTP statuses. */
function submit(count: number, fields: object = {}): Promise<number[]> {
  const run = {
    graph: "relay",
    input: { rounds: 1, width: 1, ms: 7_200_000 },
    context: { residency: "eu" },
    ...fields,
  };
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(run) };
  return Promise.all(Array.from({ length: count }, async () => (await fetch(`http://${server}/runs`, request)).status));
}

function demandOf(namespace: string): string {
  return demandQuery.replaceAll('"default"', `"${namespace}"`);
}

async function untilValue(query: string, value: number, beforeEach?: () => Promise<unknown>): Promise<void> {
  const hasValue = async () => {
    await beforeEach?.();
    return [...(await prometheus.query(query)).values()].includes(value);
  };
  await until(hasValue, { what: `${query} to be ${value}`, timeoutMs, everyMs: 500 });
}

function untilFiring(alert: string, beforeEach?: () => Promise<unknown>): Promise<void> {
  return untilValue(`ALERTS{alertname="${alert}",alertstate="firing",namespace="eu"}`, 1, beforeEach);
}

/** Changes a setting of the cluster's database, and closes its connections so that the setting applies. */
async function alterDatabase(setting: string): Promise<void> {
  const url = new URL(cluster.url);
  const name = url.pathname.slice(1);
  const sql = postgres(Object.assign(url, { pathname: "/postgres", search: "" }).href, { max: 1 });
  try {
    await sql.unsafe(`ALTER DATABASE ${name} ${setting}`);
    await sql`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = ${name}`;
  } finally {
    await sql.end();
  }
}
