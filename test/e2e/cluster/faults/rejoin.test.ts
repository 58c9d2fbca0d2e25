/** gRPC clients reconnect repeatedly while workers are killed and a coordinator shuts down. */
import { expect, test } from "vitest";
import { connectRuns, type JoinedEvent, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { until } from "../../../support/wait.ts";
import { relayStart } from "../graphs.ts";
import { Cluster, storeKinds } from "../support/cluster.ts";

const kinds = ["updates", "values", "custom"] as const;
const runIds = ["r0", "r1", "r2", "r3"];

/** Reads a run's events, reconnecting to the next server after every few events, or when its server has closed. */
async function readWithReconnects(
  servers: readonly { address: string; closed: AbortSignal }[],
  runId: string,
  eventsPerConnection: number,
): Promise<JoinedEvent[]> {
  const events: JoinedEvent[] = [];
  for (let connection = 0; ; connection++) {
    const { address, closed } = servers[connection % servers.length]!;
    await using runs = connectRuns(address);
    const after = events.at(-1)?.id;
    let left = eventsPerConnection;
    try {
      for await (const frame of runs.join(runId, { events: kinds, ...(after ? { after } : {}) }, closed)) {
        if (frame.type === "end") return events;
        events.push(frame);
        if (--left === 0) break;
      }
    } catch (thrown) {
      expect(thrown).toMatchObject({ code: "Unavailable" });
    }
  }
}

/**
 * Returns the durable events in a comparable form. A live reader gets a superstep's updates as its tasks finish, with IDs
 * of their own, and a replay has them in task order.
 */
function durableEvents(events: readonly JoinedEvent[]) {
  const sumOf = ({ data }: JoinedEvent) => Number(/"sum":(\d+)/.exec(JSON.stringify(data))?.[1]);
  const ordered: JoinedEvent[] = [];
  const updates: JoinedEvent[] = [];
  for (const event of events.filter(({ seq }) => seq > 0)) {
    if (event.kind === "updates") updates.push(event);
    else ordered.push(...updates.splice(0).sort((a, b) => sumOf(a) - sumOf(b)), event);
  }
  return [...ordered, ...updates].map(({ seq, kind, node, data }) => [kind, kind === "values" ? seq : node, data]);
}

test.each(storeKinds)(
  "%s: delivers each committed event once across reconnects, worker kills and coordinator failover",
  async (kind) => {
    await using cluster = await Cluster.open(kind);
    const workers = await cluster.startWorkers(3, { leaseMs: 1_000 });
    const addresses = workers.map(({ address }) => address);
    const coordinators = [0, 1].map(() => cluster.coordinator(addresses, { takeoverMs: 1_500 }));
    const servers = await Promise.all(
      coordinators.map((coordinator) => serveRuns({ listen: "127.0.0.1:0", coordinator })),
    );
    for (const coordinator of coordinators) await cluster.ready(coordinator, 3);
    const serverAddresses = servers.map(({ address }) => formatAddress(address));

    const input = { ...relayStart({ rounds: 6, width: 3, ms: 30 }) };
    await using runs = connectRuns(serverAddresses[0]!);
    for (const runId of runIds) await runs.submit({ graph: "relay", runId, input });
    cluster.accepted.push(...runIds);
    // This client relies on automatic reconnection instead.
    const failoverClient = connectRuns(serverAddresses);
    const failoverEvents = (async () => {
      const events: JoinedEvent[] = [];
      for await (const frame of failoverClient.join("r0", { events: kinds }))
        if (frame.type === "event") events.push(frame);
      return events;
    })();
    // A client with one address would wait a minute for its server to return.
    const closings = servers.map(() => new AbortController());
    const targets = serverAddresses.map((address, index) => ({ address, closed: closings[index]!.signal }));
    const reading = Promise.all(runIds.map((runId, index) => readWithReconnects(targets, runId, 1 + index * 2)));
    await until(() => cluster.starts().length > 15, { what: "the runs to start" });
    await workers[0]!.child.kill();
    await until(() => cluster.starts().length > 40, { what: "the runs to continue" });
    await workers[1]!.child.kill();
    // Clients fail over to the second coordinator, which takes over the runs.
    await servers[0]!.close();
    closings[0]!.abort();
    await coordinators[0]!.close();

    const followed = await reading;
    expect(durableEvents(await failoverEvents)).toEqual(durableEvents(followed[0]!));
    const { runId: late } = await failoverClient.submit({ graph: "relay", input: { ...input, rounds: 1 } });
    expect((await failoverClient.wait(late)).run.status).toBe("succeeded");
    await failoverClient.close();
    await using other = connectRuns(serverAddresses[1]!);
    for (const [index, runId] of runIds.entries()) {
      const replayed: JoinedEvent[] = [];
      for await (const frame of other.join(runId, { events: kinds })) if (frame.type === "event") replayed.push(frame);
      expect(durableEvents(followed[index]!)).toEqual(durableEvents(replayed));
      // One event is for the input. Each round has three `values` events and five `updates` events.
      expect(durableEvents(replayed)).toHaveLength(1 + 6 * (3 + 5));
    }
    expect(await cluster.verdict()).toMatchObject({ lost: 0, committedTwice: 0, finishedTasksRerun: 0 });
    await servers[1]!.close();
  },
);
