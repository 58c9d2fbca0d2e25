/** Tests quorum loss and graceful leader shutdown in a group of three peers. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { until } from "../../support/wait.ts";
import { readyz } from "../cluster/support/cluster.ts";
import { cleanVerdict } from "../cluster/support/durability-checker.ts";
import { runsInFlight, startGated, startRelay } from "../cluster/support/load-generator.ts";
import { PeerGroup } from "./peer-group.ts";

const timeoutMs = 60_000;

test("without a quorum a peer finishes its active run, but fails readiness and rejects new runs until the others return", async () => {
  await using group = await PeerGroup.open({ kind: "sqlite", consensus: "raft", size: 3 });
  const { cluster } = group;
  const application = group.application();
  const gate = join(cluster.folder, "gate");
  const { end } = await startGated(cluster, application, "g0", gate);
  const owner = await until(
    () => group.addresses.find((address) => runsInFlight(cluster, group.peer(address).pid).size > 0),
    {
      what: "the run to begin",
      timeoutMs,
    },
  );
  const others = group.addresses.filter((address) => address !== owner);
  await Promise.all(others.map((address) => group.peer(address).child.kill()));

  await until(async () => (await readyz(group.peer(owner))) === 503, {
    what: "the readiness probe to fail",
    timeoutMs,
    everyMs: 50,
  });
  const input = { rounds: 1, width: 1, ms: 5 };
  const rejected = startRelay(cluster, application, "r0", input);
  await expect(rejected).rejects.toMatchObject({ code: "Unavailable", retryAfterMs: expect.any(Number) });
  writeFileSync(gate, "");
  expect(await end).toMatchObject({ status: "succeeded", attempt: 1 });

  await Promise.all(others.map((address) => group.start(address)));
  await group.ready();
  await (await startRelay(cluster, application, "r0", input)).end;
  expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(2), repeatedInFlight: 0 });
}, 240_000);

test("on SIGTERM a leader transfers leadership first and hands off its runs at their next checkpoint", async () => {
  await using group = await PeerGroup.open({ kind: "sqlite", consensus: "raft", size: 3 });
  const { cluster } = group;
  await group.waitUntilConnected();
  const application = group.application();
  const leader = await group.leader();
  const gate = join(cluster.folder, "gate");
  const runIds = Array.from({ length: 12 }, (_, n) => `g${n}`);
  const runs = await Promise.all(runIds.map((runId) => startGated(cluster, application, runId, gate)));
  const { pid } = group.peer(leader);
  // The run must be in its blocking step, or it would be handed off immediately.
  const isBusy = () => cluster.latest().some(([, { node, pid: owner }]) => node === "long" && owner === pid);
  await until(isBusy, { what: "the leader to have a run", timeoutMs });
  const { child } = group.peer(leader);
  child.signal("SIGTERM");
  // The blocked run delays the leader's exit, but not the leadership transfer.
  await until(async () => (await group.leader()) !== leader, { what: "another leader", everyMs: 100, timeoutMs });
  expect(isBusy()).toBe(true);
  writeFileSync(gate, "");
  expect(await child.exited).toEqual({ code: 0, signal: null });
  for (const { end } of runs) expect(await end).toMatchObject({ status: "succeeded" });
  expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(12), repeatedInFlight: 0 });
}, 240_000);
