/** Discovers workers through a real DNS server, under load and during DNS outages. */
import { describe, expect, test } from "vitest";
import { ClusterConfig, type Coordinator } from "../../../../adapters/cluster/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { freePort } from "../../../support/free-port.ts";
import { DnsServer } from "../../../support/network/dns-server.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { Cluster } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { computePercentiles, formatPercentiles, LoadGenerator, startRelay } from "../support/load-generator.ts";

const name = "workers.test";
const input = isLong ? { rounds: 3, width: 2, ms: 30 } : { rounds: 2, width: 2, ms: 100 };
const everyMs = 300;
const lanes = 6;
/** These runs take long enough for several DNS lookups. */
const runsPerOutage = (isLong ? 5 : 3) * lanes;

function hostsOf(coordinator: Coordinator): string[] {
  const up = coordinator.workers().filter(({ healthy, draining }) => healthy && !draining);
  return up.map(({ address }) => address.slice(0, address.lastIndexOf(":"))).sort();
}

// Each worker gets its own loopback address, like a pod. Only Linux provides those by default.
describe.runIf(process.platform === "linux")("discovery", () => {
  test("loses no run as workers join and leave through DNS", async () => {
    await using cluster = await Cluster.open("postgres");
    const port = await freePort();
    const startWorkerAt = (host: string) => cluster.startWorker({ listen: `${host}:${port}` });
    const [a, b] = await Promise.all([startWorkerAt("127.0.0.2"), startWorkerAt("127.0.0.3")]);
    await using dns = await DnsServer.start({ hosts: { [name]: ["127.0.0.2", "127.0.0.3"] } });
    const config = ClusterConfig.fromDns(`${name}:${port}`, {
      ports: systemPorts,
      dns: { servers: [dns.address], everyMs },
    });
    const coordinator = cluster.coordinator([], config.options);
    await cluster.ready(coordinator, 2);
    const load = new LoadGenerator(lanes, async (runId) => (await startRelay(cluster, coordinator, runId, input)).end);
    const publishHosts = async (hosts: readonly string[]) => {
      await dns.setHosts({ [name]: hosts });
      await until(() => hostsOf(coordinator).join() === [...hosts].sort().join(), {
        what: `the coordinator to discover ${hosts.join()}`,
      });
    };
    const waitForMoreRuns = async (count: number, what: string) => {
      const before = cluster.accepted.length;
      await until(() => cluster.accepted.length >= before + count, {
        what: `runs to continue ${what}`,
        timeoutMs: 30_000,
      });
    };

    await startWorkerAt("127.0.0.4");
    await publishHosts(["127.0.0.2", "127.0.0.3", "127.0.0.4"]);

    // Known workers must be kept when DNS returns no records or is down.
    const knownHosts = hostsOf(coordinator);
    await dns.setHosts({});
    await waitForMoreRuns(runsPerOutage, "while the name has no addresses");
    expect(hostsOf(coordinator)).toEqual(knownHosts);
    await dns.stop();
    await waitForMoreRuns(runsPerOutage, "without a name server");
    expect(hostsOf(coordinator)).toEqual(knownHosts);
    await dns.start();

    // Like a terminating pod, the worker leaves DNS first and then drains.
    await dns.setHosts({ [name]: ["127.0.0.3", "127.0.0.4"] });
    a.child.signal("SIGTERM");
    expect(await a.child.exited).toEqual({ code: 0, signal: null });
    await until(() => coordinator.workers().length === 2, { what: "the stopped worker to be forgotten" });

    // A worker crashes and is replaced at a new address.
    await startWorkerAt("127.0.0.5");
    await cluster.recordStoredTasks(b.pid);
    await b.child.kill();
    await publishHosts(["127.0.0.4", "127.0.0.5"]);
    await waitForMoreRuns(2 * lanes, "with the new workers");
    await load.stop();

    const { length } = cluster.accepted;
    expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(length), staleStarts: 0 });
    const pauses = [...Map.groupBy(cluster.starts(), ({ runId }) => runId).values()].flatMap((starts) =>
      starts.slice(1).map(({ t }, index) => t - starts[index]!.t),
    );
    console.info(`${length} runs; pauses between their steps: ${formatPercentiles(computePercentiles(pauses))}`);
    const pids = new Set(cluster.starts().map(({ pid }) => pid));
    expect(pids).toEqual(new Set(cluster.workers.map(({ pid }) => pid)));
  });

  test("resolves SRV records for a name without a port", async () => {
    await using cluster = await Cluster.open("sqlite");
    const workers = await cluster.startWorkers(2);
    const ports = workers.map(({ address }) => address.split(":")[1]);
    const services = ports.map((port) => `_grpc._tcp.${name},one.test,${port},1`);
    // This lower-priority record has no worker and must be ignored.
    services.push(`_grpc._tcp.${name},one.test,1,2`);
    await using dns = await DnsServer.start({ hosts: { "one.test": ["127.0.0.1"] }, services });
    const config = ClusterConfig.fromDns(`_grpc._tcp.${name}`, { dns: { servers: [dns.address] } });
    const coordinator = cluster.coordinator([], config.options);
    await cluster.ready(coordinator, 2);
    expect(
      coordinator
        .workers()
        .map(({ address }) => address)
        .sort(),
    ).toEqual(workers.map(({ address }) => address).sort());
    expect(coordinator.problems().size).toBe(0);
    await (await startRelay(cluster, coordinator, "r", input)).end;
  });
});
