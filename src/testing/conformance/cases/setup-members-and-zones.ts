/** Conformance cases for store setup, identity, member heartbeats and zones (P4, P11, P26). */
import { AgentmaticError } from "../../../errors.ts";
import { maxMembers } from "../../../run/store/run-store-interface.ts";
import { check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  dumpThread,
  endState,
  freshId,
  newSpec,
  nextCommit,
  requireRun,
  taskWrites,
} from "../fixtures.ts";

const setupIsIdempotent: ConformanceCase = {
  description: "setup is idempotent and safe to call concurrently",
  name: "setup may be called by many clients at once, any number of times, and keeps what is there",
  rules: ["port"],
  async run({ open }) {
    const savers = await Promise.all(Array.from({ length: 5 }, () => open({ setup: false })));
    await Promise.all([...savers, ...savers].map((saver) => saver.setup()));
    const ids = await Promise.all(savers.map(async (saver) => (await saver.identity()).id));
    equal(new Set(ids).size, 1, "identities of one store");
    const held = await admitAndClaim(savers[0]!);
    await commitStep(savers[1]!, held);
    const before = await dumpThread(savers[2]!, held.threadId, [held.runId]);
    const late = await open({ setup: false });
    await Promise.all([...savers, late].map((saver) => saver.setup()));
    equal(await dumpThread(late, held.threadId, [held.runId]), before, "thread after another setup");
    equal((await late.identity()).id, ids[0], "identity after another setup");
    await commitStep(late, held);
  },
};

const identity: ConformanceCase = {
  description: "all clients see the same store identity, which differs between stores",
  name: "a store has one identity for all its clients, and another store another",
  rules: ["port"],
  async run({ open }) {
    const options = { store: "eu", zone: "eu", region: "eu-west-1" };
    const [a, b, other] = [await open(options), await open(options), await open({ store: "other" })];
    const identityOfA = await a.identity();
    equal(await b.identity(), identityOfA, "identity as two clients see it");
    check(identityOfA.id.length >= 22, "a random id of 22 characters or more");
    check(Number.isInteger(identityOfA.format) && identityOfA.format >= 1, "a format number");
    equal([identityOfA.zone, identityOfA.region], ["eu", "eu-west-1"], "zone and region");
    const identityOfOther = await other.identity();
    check(identityOfOther.id !== identityOfA.id, "two stores to differ");
    equal([identityOfOther.zone, identityOfOther.region], ["", ""], "zone and region where none is set");
    check(/^[a-z][a-z0-9]*$/.test(a.kind) && a.kind === b.kind, "a kind in lower case");
    check(a.shared === b.shared, "shared to be the same for all clients");
  },
};

const dataSurvivesClose: ConformanceCase = {
  description: "keeps data after all clients close, and close is idempotent",
  name: "everything is there after all clients were closed, and a second close does no harm",
  rules: ["P12", "port"],
  async run({ open }) {
    const first = await open();
    const held = await admitAndClaim(first);
    await commitStep(first, held);
    await first.putWrites([{ fence: held.fence, writes: [taskWrites(held, "t")] }]);
    await first.beat("member-1");
    const before = await dumpThread(first, held.threadId, [held.runId]);
    const identityBefore = await first.identity();
    await first.close();
    await first.close();
    const second = await open();
    equal(await second.identity(), identityBefore, "identity");
    equal(await dumpThread(second, held.threadId, [held.runId]), before, "thread");
    equal(await second.beat("member-1"), 2, "beat");
    await commitStep(second, held);
    const other = await open();
    await other.close();
    await commitFinalStep(second, held);
  },
};

const storesAreIsolated: ConformanceCase = {
  description: "isolates stores from each other",
  name: "two stores share nothing",
  rules: ["port"],
  async run({ open }) {
    const [a, b] = [await open({ store: "a" }), await open({ store: "b" })];
    const held = await admitAndClaim(a, { threadId: "same", runId: "same" });
    await commitStep(a, held);
    check((await b.head("same")) === undefined && (await b.getRun("same")) === undefined, "nothing in the other store");
    const [result] = await b.commit([nextCommit(held)]);
    check(
      result !== undefined && !result.ok && result.error.code === "FencedOut",
      "a fence of another store to be refused",
    );
    equal((await admitAndClaim(b, { threadId: "same", runId: "same" })).head.seq, 0, "commits in the other store");
  },
};

const members: ConformanceCase = {
  description: "counts a member's heartbeats from one, for all clients, until it is removed",
  name: "a member's beat counts up from one, for all clients to see, until the member is removed",
  rules: ["P4", "P11"],
  async run({ open }) {
    const [a, b] = [await open(), await open()];
    equal(await b.members(), [], "members of an empty store");
    equal([await a.beat("m-1"), await a.beat("m-1"), await b.beat("m-1"), await b.beat("m-2")], [1, 2, 3, 1], "beats");
    const seen = [...(await a.members())].sort((x, y) => (x.id < y.id ? -1 : 1));
    equal(
      seen,
      [
        { id: "m-1", beat: 3 },
        { id: "m-2", beat: 1 },
      ],
      "members",
    );
    const beats = await Promise.all(Array.from({ length: 10 }, (_, index) => (index % 2 === 0 ? a : b).beat("m-3")));
    equal(
      beats.sort((x, y) => x - y),
      [1, 2, 3, 4, 5, 6, 7, 8, 9, 10],
      "concurrent heartbeat counts",
    );
    await b.removeMember("m-1");
    await b.removeMember("m-1");
    await b.removeMember("never-there");
    equal((await a.members()).map((member) => member.id).sort(), ["m-2", "m-3"], "members after a removal");
    equal(await a.beat("m-1"), 1, "heartbeat count of a member that rejoins");
  },
};

const evictsStalestMember: ConformanceCase = {
  description: "evicts the member with the oldest heartbeat at the member limit",
  name: "a store keeps a bounded number of members: a new one beyond it takes the place of the one silent for longest",
  rules: ["P4", "port"],
  async run({ open }) {
    const saver = await open();
    for (const id of ["kept", "silent"]) await saver.beat(id);
    await Promise.all(Array.from({ length: maxMembers - 2 }, (_, index) => saver.beat(`m-${index}`)));
    equal(await saver.beat("kept"), 2, "heartbeat count of the oldest member");
    equal((await saver.members()).length, maxMembers, "members");
    await saver.beat("new");
    const ids = new Set((await (await open()).members()).map(({ id }) => id));
    equal([ids.size, ids.has("new"), ids.has("kept"), ids.has("silent")], [maxMembers, true, true, false], "members");
  },
};

const rejectsIdsOfOtherZones: ConformanceCase = {
  description: "every method rejects IDs outside the store's zone and stores nothing",
  name: "ids of another zone, or of none, are refused by every method, and make nothing",
  rules: ["P26"],
  async run({ open }) {
    const eu = await open({ store: "eu", zone: "eu", region: "eu-west-1" });
    const right = await admitAndClaim(eu, { threadId: "eu::thread", runId: "eu::run" });
    await commitStep(eu, right);
    for (const prefix of ["us::", ""]) {
      const [threadId, runId] = [`${prefix}thread`, `${prefix}run`];
      const admit = (spec: { threadId: string; runId: string }) =>
        eu.admit({ spec: newSpec(spec), coordinator: null, whenBusy: "enqueue" });
      await rejects(admit({ threadId, runId }), "ResidencyViolation");
      await rejects(admit({ threadId: "eu::thread", runId }), "ResidencyViolation");
      await rejects(admit({ threadId, runId: "eu::other" }), "ResidencyViolation");
      const record = await requireRun(eu, right.runId);
      await rejects(eu.getRun(runId), "ResidencyViolation");
      await rejects(eu.updateRun(runId, endState(record, "cancelled")), "ResidencyViolation");
      await rejects(eu.claim(claimRequest(record, { threadId })), "ResidencyViolation");
      await rejects(eu.claim(claimRequest(record, { runId })), "ResidencyViolation");
      await rejects(eu.head(threadId), "ResidencyViolation");
      await rejects(eu.get(threadId, ""), "ResidencyViolation");
      await rejects(eu.get(threadId, "", "c"), "ResidencyViolation");
      await rejects(eu.list({ threadId, limit: 1 }), "ResidencyViolation");
      await rejects(eu.deleteThread(threadId), "ResidencyViolation");
      const fence = { ...right.fence, threadId };
      assertAllRejected(
        await eu.renew([
          { fence, runId: right.runId },
          { fence: right.fence, runId },
        ]),
        2,
      );
      assertAllRejected(await eu.putWrites([{ fence, writes: [taskWrites(right, "t")] }]), 1);
      assertAllRejected(await eu.commit([nextCommit({ ...right, fence })]), 1);
    }
    equal(
      (await eu.listRuns({ limit: 10 })).map((run) => run.spec.runId),
      ["eu::run"],
      "runs in the store",
    );
    const plain = await open({ store: "plain" });
    await rejects(plain.head("eu::thread"), "ResidencyViolation");
    await rejects(admitRun(plain, { threadId: "eu::thread", runId: "eu::run" }), "ResidencyViolation");
  },
};

/** Also accepts `FencedOut`, because a saver that does not check the zone here finds no matching fence. */
function assertAllRejected(
  results: readonly { readonly ok: boolean; readonly error?: AgentmaticError }[],
  count: number,
): void {
  equal(results.length, count, "results");
  for (const result of results) {
    check(!result.ok && AgentmaticError.is(result.error, "ResidencyViolation", "FencedOut"), "the entry to be refused");
  }
}

const badIds: ConformanceCase = {
  description: "rejects malformed IDs as InvalidArgument",
  name: "ids that no store could keep apart are InvalidArgument",
  rules: ["P26", "port"],
  async run({ open }) {
    const saver = await open();
    for (const id of ["", "a\u0000b", "a\nb", "\ud800", "x".repeat(257), "::a", "EU::a", "e u::a"]) {
      await rejects(admitRun(saver, { threadId: id }), "InvalidArgument");
      await rejects(
        saver.admit({ spec: { ...newSpec(), runId: id }, coordinator: null, whenBusy: "reject" }),
        "InvalidArgument",
      );
      await rejects(saver.head(id), "InvalidArgument");
      await rejects(saver.getRun(id), "InvalidArgument");
    }
    equal(await saver.listRuns({ limit: 10 }), [], "runs in the store");
    const long = `${"é".repeat(64)}${"\u{1f600}".repeat(32)}`;
    await commitStep(saver, await admitAndClaim(saver, { threadId: long, runId: long }));
    equal((await saver.head(long))?.seq, 1, "commits of the thread with the longest id");
    check((await saver.getRun(freshId("run"))) === undefined, "no other run");
    equal((await requireRun(saver, long)).spec.input, bytes("hello"), "input");
  },
};

const longIds: ConformanceCase = {
  description: "keeps long IDs with a common prefix distinct and lists them in order",
  name: "long ids that begin alike stay apart, and are listed in their order, page by page",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const ids = [199, 200, 201, 256].map((length) => "a".repeat(length));
    ids.push(`${"a".repeat(200)}b`, "b", ...[22, 23, 45, 85].map((length) => "語".repeat(length)));
    const holdings = await Promise.all(ids.map((id) => admitAndClaim(saver, { threadId: id, runId: id })));
    // The value is large enough for stores that keep large values outside the checkpoint to do so.
    const value = (id: string) => bytes(id.padEnd(20_000));
    for (const held of holdings) await commitStep(saver, held, { values: { text: value(held.runId) } });
    for (const [at, after] of [undefined, ...ids].entries()) {
      const [page, next] = [{ limit: 2, ...(after === undefined ? {} : { after }) }, ids.slice(at, at + 2)];
      equal(await saver.threads(page), next, `page of threads from index ${at}`);
      for (const query of [page, { ...page, statuses: ["running"] as const }]) {
        const runIds = (await saver.listRuns(query)).map(({ spec }) => spec.runId);
        equal(runIds, next, `page of runs from index ${at}`);
      }
    }
    for (const id of ids) {
      equal((await saver.get(id, ""))?.checkpoint.values.text, value(id), "value after deleting the preceding threads");
      await saver.deleteThread(id, id);
    }
  },
};

export const storeCases: readonly ConformanceCase[] = [
  setupIsIdempotent,
  identity,
  dataSurvivesClose,
  storesAreIsolated,
  members,
  evictsStalestMember,
  rejectsIdsOfOtherZones,
  badIds,
  longIds,
];
