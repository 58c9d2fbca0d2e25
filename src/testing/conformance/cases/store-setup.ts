/** Conformance cases for setting up, identifying and closing a store. */
import { zoneStores } from "../../../run/store/document-index.ts";
import { checkCustomSaverFormat, formatAccessOf } from "../../../storage/checkpoint/custom-saver-format.ts";
import { migratingFormat, storeFormat } from "../../../storage/checkpoint/store-format.ts";
import { check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import { admitAndClaim, commitFinalStep, commitStep, dumpThread, nextCommit, taskWrites } from "../fixtures.ts";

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

const formatIsShared: ConformanceCase = {
  description: "all clients refuse a store during its migration, and find its data afterwards",
  name: "a store that is being migrated is refused until its format is written",
  rules: ["port"],
  async run({ open }) {
    const first = await open();
    const [store] = zoneStores(first);
    // Such a store holds no earlier release's data, or belongs to a built-in saver that this one wraps.
    if (!store!.shared || (!store!.formatAccess && (await store!.identity()).format === storeFormat)) return;
    const held = await admitAndClaim(first);
    await commitStep(first, held);
    const before = await dumpThread(first, held.threadId, [held.runId]);
    const start = async () => {
      const saver = await open({ setup: false });
      await saver.identity();
      await checkCustomSaverFormat(saver);
      return saver;
    };
    const access = formatAccessOf(store!);
    check((await access.open()) !== undefined, "a store with a run not to count as new");
    await access.write(migratingFormat);
    await rejects(start(), "FailedPrecondition");
    await access.write(storeFormat);
    equal(await dumpThread(await start(), held.threadId, [held.runId]), before, "thread after the migration");
  },
};

export const setupCases: readonly ConformanceCase[] = [
  setupIsIdempotent,
  identity,
  dataSurvivesClose,
  storesAreIsolated,
  formatIsShared,
];
