/**
 * What the `Converse` stream saves a client that invokes workflows through a remote coordinator, as an app does with peers.
 *
 *   node bench/multiplexing.ts [RUNS]
 *
 * The client, the coordinator, one worker and Postgres are separate processes, and CPU time covers them all. A client with the stream
 * and one without it take turns for five rounds after a warm-up, and each row is their median.
 */
import process from "node:process";
import { createConnectionFactory } from "../adapters/cluster/transport/rpc-connection.ts";
import { yieldToIo } from "../adapters/host/server/yield-to-io.ts";
import { buildIfNeeded } from "../scripts/build.ts";
import { systemPorts } from "../src/ports.ts";
import { runClient } from "../src/server/rpc/runs/client.ts";
import { RemoteRunner } from "../src/server/runs-service/remote-runner.ts";
import { chainLength } from "./e2e/app/backend.ts";
import { importBuilt } from "./e2e/app/built-package.ts";
import { deploy, measureCpu } from "./e2e/harness/deployment.ts";
import { markdownTable, medianRow, type Row } from "./e2e/harness/report.ts";
import { runConcurrently } from "./e2e/harness/run-concurrently.ts";

const runs = Number(process.argv[2] ?? 500);
const [rounds, concurrency] = [5, 64];

const build = await buildIfNeeded();
if (!build.ok) throw new Error(build.output);
const [{ CompiledGraph }, { PostgresSaver }] = [await importBuilt(""), await importBuilt("/postgres")];
await using deployment = await deploy({ app: "service", workers: 1 });
await using saver = new PostgresSaver({ url: deployment.store.url });
const { transport, retired, disconnect } = createConnectionFactory({ transport: "grpc" })(new URL(deployment.url).host);
// This workflow counts from its input to `chainLength`, with one task for each number.
const { plan } = (await import("./e2e/app/native-graphs.ts")).tasks;

const cases = [1, chainLength].flatMap((tasks) =>
  [true, false].map((isMultiplexed) => {
    const client = runClient(transport, isMultiplexed ? { ...systemPorts, turn: yieldToIo, retired } : undefined);
    const runner = new RemoteRunner({ runs: client, saver, ports: systemPorts });
    const graph = new CompiledGraph(plan, { checkpointer: saver, cluster: { runner: () => runner } });
    const invoke = () => graph.invoke((chainLength - tasks) as never, { threadId: crypto.randomUUID() });
    return { tasks, calls: isMultiplexed ? "one stream" : "separate", invoke, samples: [] as Row[] };
  }),
);
for (let round = -1; round < rounds; round++)
  for (const { tasks, calls, invoke, samples } of cases) {
    const before = process.cpuUsage();
    const { cpu } = await measureCpu(deployment, () => runConcurrently(runs, concurrency, invoke));
    const { user, system } = process.cpuUsage(before);
    const client = (user + system) / 1_000 / runs;
    const { "CPU ms": servers, app: coordinator = 0, workers: worker = 0, store = 0 } = cpu;
    if (round >= 0)
      samples.push({ tasks, calls, "CPU ms": Number(servers) + client, client, coordinator, worker, store });
  }
disconnect();
console.log(markdownTable(cases.map(({ samples }) => medianRow(samples))));
