// @isolate It installs or reads process-wide telemetry.
/** A cluster's processes must connect only to configured addresses. */
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import { refusingAddress, unresolvableHost } from "../../support/network/unreachable.ts";
import { run } from "../../support/process.ts";
import { OtlpCollector } from "../../support/telemetry/otlp-collector.ts";
import { Cluster } from "../cluster/support/cluster.ts";

const recorder = pathToFileURL(join(import.meta.dirname, "connection-recorder.mjs")).href;

/** Returns an environment that enables the recorder, and a function that reads the distinct records. */
function recordConnections(folder: string) {
  const file = join(folder, "connections");
  return {
    env: { NODE_OPTIONS: `--import=${recorder}`, AGENTMATIC_TEST_CONNECTIONS: file },
    seen: async () => [...new Set((await readFile(file, "utf8")).trim().split("\n"))].sort(),
  };
}

test("the coordinator and workers connect only to each other, the store and the collector, with no DNS lookups", async () => {
  await using collector = await OtlpCollector.start();
  await using cluster = await Cluster.open("postgres");
  const { env, seen } = recordConnections(cluster.folder);
  // The coordinator's child process inherits this environment.
  Object.assign(process.env, env, { OTEL_EXPORTER_OTLP_ENDPOINT: collector.url, OTEL_METRIC_EXPORT_INTERVAL: "500" });
  try {
    const workers = await cluster.startWorkers(2);
    const input = { rounds: 3, width: 2, ms: 20 };
    const runs = ["a", "b", "c", "d"].map((runId) => ({ runId, graph: "relay" as const, input }));
    const coordinator = await cluster.coordinatorChild({ workers: workers.map(({ address }) => address), runs });
    await coordinator.line(/^all ended$/, { timeoutMs: 60_000 });
    // Each worker also has a liveness port, which responds while its event loop is blocked.
    const localCoordinator = cluster.coordinator(workers.map(({ address }) => address));
    await cluster.ready(localCoordinator, 2);
    const livenessAddresses = localCoordinator.workers().map(({ info }) => `127.0.0.1:${info.pulsePort}`);
    for (const { child } of workers) {
      child.signal("SIGTERM");
      await child.exited;
    }
    const configured = [
      new URL(cluster.url).host,
      new URL(collector.url).host,
      ...workers.map(({ address }) => address),
    ];
    const others = (await seen()).filter((line) => !livenessAddresses.includes(line.slice("tcp ".length)));
    expect(others).toEqual(configured.map((address) => `tcp ${address}`).sort());
  } finally {
    for (const name of [...Object.keys(env), "OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_METRIC_EXPORT_INTERVAL"])
      delete process.env[name];
  }
});

test.each([
  ["fetch", `fetch("http://${refusingAddress}").catch(() => {})`, `tcp ${refusingAddress}`],
  ["HTTP/1", `http.get("http://${refusingAddress}").on("error", () => {})`, `tcp ${refusingAddress}`],
  ["HTTP/2", `http2.connect("http://${refusingAddress}").on("error", () => {})`, `tcp ${refusingAddress}`],
  ["a host lookup", `fetch("http://${unresolvableHost}").catch(() => {})`, `dns ${unresolvableHost}`],
  ["a DNS query", `dns.resolve4("${unresolvableHost}", () => {})`, `dns ${unresolvableHost}`],
  [
    "UDP",
    `const socket = dgram.createSocket("udp4", () => socket.close());
    socket.bind(0, "127.0.0.1", () => socket.send("x", socket.address().port, "127.0.0.1"))`,
    "udp",
  ],
])("the recorder detects %s", async (_, script, record) => {
  await using cluster = await Cluster.open("sqlite");
  const { env, seen } = recordConnections(cluster.folder);
  await run(process.execPath, ["--eval", script], { env });
  expect(await seen()).toContain(record);
});
