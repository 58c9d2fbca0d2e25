import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe, expect, it } from "vitest";
import { createMembershipAdminClient } from "../../../adapters/cluster/peers/membership-admin-client.ts";
import { bundled } from "../../support/bundle.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { type Child, start } from "../../support/process.ts";
import { runtimes } from "../../support/runtimes.ts";
import { isLong } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import type { ChildOptions } from "./support/peer-child.ts";

const root = mkdtempSync(join(tmpdir(), "agentmatic-peers-"));
const file = bundled("test/e2e/cluster/support/peer-child.ts");
const pauseMs = isLong ? 0 : 50;
const processes = new AsyncDisposableStack();

afterAll(async () => {
  await processes.disposeAsync();
  rmSync(root, { recursive: true, force: true });
});

/** Each peer uses a different runtime, to check that they interoperate. */
async function startPeer(address: string, peers: readonly string[]): Promise<Child> {
  const all = runtimes();
  const runtime = all[peers.indexOf(address) % all.length]!;
  const options: ChildOptions = { address, peers, pauseMs, dataDir: join(root, address.replace(":", "-")) };
  const { cmd, args } = runtime.command([file, JSON.stringify(options)]);
  return processes.use(await start(cmd, args));
}

describe("Raft peer processes", () => {
  it("recover from a killed leader and let it rejoin, as a new member if it lost its data", async () => {
    const peers = await freeAddresses(3);
    const started = await Promise.all(peers.map((address) => startPeer(address, peers)));
    const children = new Map(peers.map((address, at) => [address, started[at]!]));
    for (const child of children.values()) await child.line(/^admits/);

    const client = createMembershipAdminClient(peers);
    const oldLeader = (await client.members()).find(({ role }) => role === "leader")!;
    const others = [...children].filter(([address]) => address !== oldLeader.address).map(([, child]) => child);
    await children.get(oldLeader.address)!.kill();
    for (const child of others) {
      await child.line(new RegExp(`^gone ${oldLeader.process!.coordinatorId}`));
    }

    const restarted = await startPeer(oldLeader.address, peers);
    await restarted.line(/^admits/);
    const ids = (await client.members()).map(({ id }) => id);
    expect(ids).toEqual([1, 2, 3]);

    // A peer that lost its data could vote twice, so it must not rejoin with its old identity.
    await restarted.kill();
    rmSync(join(root, oldLeader.address.replace(":", "-")), { recursive: true });
    const wiped = await startPeer(oldLeader.address, peers);
    const [failure] = await wiped.line(/^failed .*/);
    expect(failure).toMatch(/agentmatic peers remove .*agentmatic peers add/);
    await client.remove(oldLeader.address);
    await client.add(oldLeader.address);
    await (await startPeer(oldLeader.address, peers)).line(/^admits/);
    await until(async () => (await client.members()).every(({ role }) => role !== "learner"), {
      what: "the learner to be promoted",
    });
    expect((await client.members()).map(({ id }) => id)).toContain(4);

    await client.close();
    const exits = await Promise.all(others.map((child) => child.stop(20_000)));
    expect(exits.map(({ code }) => code)).toEqual([0, 0]);
  });
});
