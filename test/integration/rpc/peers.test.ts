import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, describe, expect, it } from "vitest";
import { createMembershipAdminClient } from "../../../adapters/cluster/peers/membership-admin-client.ts";
import { openRaftPeer, type RaftPeer } from "../../../adapters/cluster/peers/raft-peer.ts";
import { listen, type RpcListener } from "../../../adapters/host/server/rpc-server.ts";
import { silentLogger, systemPorts } from "../../../src/ports.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { until } from "../../support/wait.ts";

interface RunningPeer {
  readonly address: string;
  readonly peer: RaftPeer;
  readonly server: RpcListener;
  readonly coordinatorId: string;
  readonly taken: string[];
}

const root = mkdtempSync(join(tmpdir(), "agentmatic-peers-"));
const running: RunningPeer[] = [];

afterEach(async () => {
  await Promise.all(running.splice(0).map(stop));
  rmSync(root, { recursive: true, force: true });
});

async function stop({ peer, server }: RunningPeer): Promise<void> {
  await peer.close();
  await server.close();
}

let started = 0;

async function start(address: string, peers: readonly string[]): Promise<RunningPeer> {
  const peer = await openRaftPeer({
    id: address,
    peers,
    dataDir: join(root, address.replace(":", "-")),
    zone: "",
    region: "",
    documents: new MemorySaver(),
    ports: systemPorts,
    load: () => ({ active: 1, slots: 4, queued: 2 }),
  });
  const [host = "", port] = address.split(":");
  const server = await listen({ address: { host, port: Number(port) }, routes: peer.routes, logger: silentLogger });
  const served = { address, peer, server, coordinatorId: `coordinator-${++started}`, taken: [] as string[] };
  running.push(served);
  return served;
}

async function enter({ peer, coordinatorId, taken }: RunningPeer): Promise<void> {
  const listener = { take: (runIds: readonly string[]) => void taken.push(...runIds), departed() {} };
  await peer.ownership.enter({ coordinatorId, workerId: `${coordinatorId}-worker` }, listener);
}

describe("peers over loopback", () => {
  it("elect a leader, which hands off its runs and leadership when it leaves", async () => {
    const list = await freeAddresses(3);
    const peers = await Promise.all(list.map((address) => start(address, list)));
    await Promise.all(peers.map(enter));
    await Promise.all(peers.map(({ peer }, at) => peer.ownership.admit(`run-${at}`)));

    const leading = peers.findIndex(({ peer }) => peer.status().role === "leader");
    const leader = peers[leading]!;
    running.splice(running.indexOf(leader), 1);
    await leader.peer.ownership.leave();
    const others = peers.filter((peer) => peer !== leader);
    await until(() => others.some(({ taken }) => taken.includes(`run-${leading}`)), {
      what: "the leader's run to be taken over",
    });
    await stop(leader);
    // The leader waits only briefly for a successor, and a slow disk can delay the election. It must at least have
    // started.
    const roles = () => others.map(({ peer }) => peer.status().role).sort();
    expect(roles()).not.toEqual(["follower", "follower"]);
    await until(() => roles().join() === "follower,leader", { what: "a new leader" });
    await others[0]!.peer.ownership.admit("run-next");
  });

  it("can be listed, add a member and transfer leadership to it", async () => {
    const list = await freeAddresses(4);
    const [newAddress = "", ...first] = list;
    const peers = await Promise.all(first.map((address) => start(address, first)));
    await Promise.all(peers.map(enter));
    const client = createMembershipAdminClient([newAddress, ...first]);
    for (const address of ["peer-4", ":9090", "peer-4:0"]) {
      await expect(client.add(address)).rejects.toMatchObject({ code: "InvalidArgument" });
    }
    await client.add(newAddress);
    const added = await start(newAddress, list);
    await enter(added);
    const roles = async () => (await client.members()).map(({ role }) => role).sort();
    await until(async () => (await roles()).filter((role) => role === "voter").length === 3, {
      what: "the new peer to become a voter",
    });
    expect(await roles()).toEqual(["leader", "voter", "voter", "voter"]);
    await until(async () => (await client.members()).every(({ load }) => load?.queued === 2), {
      what: "every peer to report its load",
    });
    await client.transfer(newAddress);
    expect(added.peer.status().role).toBe("leader");
    await client.close();
  });
});
