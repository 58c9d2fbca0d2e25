/** Peers must restart from the Raft logs and snapshots that the release wrote. */
import { describe, expect, test } from "vitest";
import { DiskLog } from "../../../src/cluster/peer/log/disk-log.ts";
import { decodeBatch } from "../../../src/cluster/peer/state/ownership-commands.ts";
import { decodeState, encodeState } from "../../../src/cluster/peer/state/snapshot-codec.ts";
import { releases } from "../../support/releases.ts";
import { Cluster, type Process } from "../../unit/cluster/peer/simulated-cluster.ts";
import { TestDisk } from "../../unit/cluster/peer/simulated-disk.ts";
import { readFixture } from "./checkout.ts";
import { assign, describeState, logSizes, type PeersFixture } from "./peer-directories.ts";

describe.each(releases)("the peer directories of %s", (release) => {
  const { directories, state } = JSON.parse(readFixture(release, "peers.json.gz")) as PeersFixture;
  const addresses = Object.keys(directories);

  test.each(addresses)("reads the whole snapshot and log of %s", async (address) => {
    const disk = restoreDisk(address);
    const { stored } = await DiskLog.open(disk.open(), { log: (_level, message) => expect.fail(message) });
    // Recovery would truncate a record that it cannot read.
    expect(disk.files).toEqual(restoreDisk(address).files);

    const snapshot = decodeState(stored.snapshot!.data);
    expect(snapshot.runs.get("run-0")).toMatchObject({ attempt: 1, coordinator: { member: 1, region: "here" } });
    expect(encodeState(snapshot)).toEqual(stored.snapshot!.data);

    const changes = stored.entries.flatMap((entry): readonly { type: string }[] => {
      if (entry.type === "conf-change") return entry.change.steps;
      return entry.data.length > 0 ? decodeBatch(entry.data).commands : [];
    });
    expect(new Set(changes.map(({ type }) => type))).toEqual(
      new Set(["enter", "leave", "gone", "admit", "assign", "finish", "add-learner", "add-voter", "remove"]),
    );
  });

  test("takes over the recorded runs, appends to the log and restarts from it", async () => {
    const cluster = new Cluster(3, 2, logSizes);
    for (const address of addresses) cluster.disks.set(address, restoreDisk(address));
    const peers = await restart(cluster);
    for (const peer of peers) expect(describeState(peer)).toEqual(state);
    expect(new Set(peers.flatMap(({ taken }) => taken))).toEqual(new Set(state.runs.map(({ runId }) => runId)));

    const peer = peers[0]!;
    expect(peer.peer.state.lastMemberId).toBe(4);
    await expect(cluster.settle(assign(peer, "run-1", 1))).rejects.toMatchObject({ code: "StaleAttempt" });
    expect(await cluster.settle(assign(peer, "run-1", 3))).toMatchObject({ attempt: 3, epoch: state.epoch + 1 });
    const continued = describeState(peer);
    for (const restarted of await restart(cluster)) expect(describeState(restarted)).toEqual(continued);
  });

  function restoreDisk(address: string): TestDisk {
    const disk = new TestDisk();
    for (const [name, base64] of Object.entries(directories[address]!))
      disk.files.set(name, new Uint8Array(Buffer.from(base64, "base64")));
    return disk;
  }

  async function restart(cluster: Cluster): Promise<Process[]> {
    for (const peer of cluster.living) cluster.kill(peer);
    const peers = await Promise.all(addresses.map((address) => cluster.start(address)));
    // The simulation numbers its processes from 1, as it did for the recording, but real IDs are never reused.
    for (const { ids } of peers) Object.assign(ids, { coordinatorId: `upgraded-${ids.coordinatorId}` });
    await cluster.settle(Promise.all(peers.map((peer) => cluster.enter(peer))));
    await cluster.ports.advance(1_000);
    return peers;
  }
});
