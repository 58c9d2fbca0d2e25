/** What recovery sweeps read of a backlog, depending on what the store can leave out. */
import { describe, expect, onTestFinished, test } from "vitest";
import { RecoverySweeper } from "../../../../../src/cluster/coordinator/recovery/recovery-sweeper.ts";
import { BacklogStats } from "../../../../../src/cluster/coordinator/tracking/backlog-stats.ts";
import { TrackedRun } from "../../../../../src/cluster/coordinator/tracking/tracked-run.ts";
import { buildRunSpec } from "../../../../../src/run/request/build-run-spec.ts";
import { anyone } from "../../../../../src/run/run-record.ts";
import { MemorySaver } from "../../../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../../../src/storage/checkpoint/saver.ts";
import { virtualPorts } from "../../../../../src/testing/virtual-clock.ts";
import { overrideMethods } from "../../../../../src/util/override-methods.ts";

const backlog = 200;
const firstPageSize = 32;

describe.each(["skips backlogs", "lists IDs", "does neither"])("a store that %s", (kind) => {
  const canSkip = kind === "skips backlogs";

  async function setUp(owner: string, { isJoined = false } = {}) {
    const [ports, store] = [virtualPorts(), new MemorySaver()];
    const seen = { reads: 0, lookups: 0, adopted: new Set<string>(), reconciled: [] as string[] };
    const listOwnedRunIds: Saver["listOwnedRunIds"] = async (query) =>
      (await store.listRuns({ ...query, statuses: ["queued", "running"] })).map(({ spec }) => spec.runId);
    const listLiveRunIds: Saver["listLiveRunIds"] = async (query) =>
      (await store.listRuns({ ...query, statuses: ["queued", "running"] })).map(({ spec }) => spec);
    const saver = overrideMethods<Saver>(store, {
      listLiveRunIds: kind === "lists IDs" ? listLiveRunIds : undefined,
      getRun(runId) {
        seen.lookups++;
        return store.getRun(runId);
      },
      listOwnedRunIds: canSkip ? listOwnedRunIds : undefined,
      async listRuns(query) {
        const records = (await store.listRuns({ ...query, limit: 2 * backlog }))
          .filter(({ state }) => !query.skipQueuedBy?.includes(state.coordinator!))
          .slice(0, query.limit);
        seen.reads += records.length;
        return records;
      },
    });
    const admit = async (runId: string, coordinator: string) => {
      const run = { runId, threadId: runId, graph: { name: "g", version: "1" }, input: new Uint8Array(10_000) };
      return (
        await store.admit({ spec: buildRunSpec({ ...run, kind: "input" }, ports), coordinator, whenBusy: "enqueue" })
      ).record;
    };
    const tracked = new Map<string, TrackedRun>();
    for (let n = 0; n < backlog; n++) {
      const run = new TrackedRun(await admit(`r${n}`, owner), new BacklogStats());
      if (isJoined) run.waitForOwner();
      else run.enqueue(0);
      if (isJoined || owner === "self") tracked.set(run.runId, run);
    }
    const inPhase = (phase: string) => () => [...tracked.values()].filter((run) => run.phase === phase);
    const sweeper = new RecoverySweeper({
      saver,
      ports,
      coordinatorId: "self",
      takeoverMs: 6_000,
      requestScoped: false,
      hasConsensus: () => true,
      hasRuns: () => tracked.size > 0,
      isTracked: (runId) => tracked.has(runId),
      isConnected: () => false,
      isPlaceable: () => true,
      adopt: ({ spec }) => seen.adopted.add(spec.runId),
      waiting: inPhase("waiting"),
      queued: inPhase("queued"),
      reconcile: ({ runId }) => seen.reconciled.push(runId),
      released: () => {},
    });
    await store.beat("other");
    sweeper.start();
    onTestFinished(() => sweeper.close());
    const pass = async (seconds: number, { isOtherAlive = true } = {}) => {
      for (let second = 0; second < seconds; second++) {
        if (isOtherAlive) await store.beat("other");
        await ports.advance(1_000);
      }
    };
    return { store, seen, admit, pass };
  }

  test("leaves a live coordinator's backlog unread, and adopts it as soon as that one dies", async () => {
    const { seen, pass } = await setUp("other");
    await pass(25);
    expect(seen).toMatchObject({ reads: canSkip ? firstPageSize : 2 * backlog, adopted: new Set() });
    expect(seen.lookups).toBe(kind === "lists IDs" ? backlog : 0);
    await pass(8, { isOtherAlive: false });
    expect(seen.adopted.size).toBe(backlog);
  });

  test("finds unassigned, unacknowledged and cancelled runs behind its own backlog", async () => {
    const { store, seen, admit, pass } = await setUp("self");
    await pass(10);
    expect(seen.reads).toBe(canSkip ? 0 : backlog);
    await admit("unassigned", anyone);
    await admit("unacknowledged", "self");
    const { state } = (await store.getRun("r7"))!;
    await store.updateRun("r7", { ...state, revision: 2, status: "cancelled", outcome: { checkpointId: null } });
    await pass(canSkip ? 16 : 40);
    expect(seen.adopted).toEqual(new Set(["unassigned", "unacknowledged"]));
    expect(new Set(seen.reconciled)).toEqual(new Set(["r7"]));
  });

  test("adopts a stalled run without a coordinator while the backlog is not read", async () => {
    const { store, seen, admit, pass } = await setUp("other");
    await pass(3);
    const { state } = await admit("stalled", "other");
    await store.updateRun("stalled", { ...state, revision: 2, status: "running", coordinator: null, owner: "gone" });
    await pass(10);
    expect(seen.adopted).toEqual(new Set(["stalled"]));
  });

  test("rereads joined runs in turn", async () => {
    const { seen, pass } = await setUp("other", { isJoined: true });
    await pass(25);
    expect(new Set(seen.reconciled).size).toBe(backlog);
    expect(seen.reconciled.length).toBeLessThan(2 * backlog);
  });
});
