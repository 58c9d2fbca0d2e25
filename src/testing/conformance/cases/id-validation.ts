/** Conformance cases for thread and run IDs that are malformed, long, or from another zone (P26). */
import { AgentmaticError } from "../../../errors.ts";
import { check, equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitStep,
  endState,
  freshId,
  newSpec,
  nextCommit,
  requireRun,
  taskWrites,
} from "../fixtures.ts";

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

export const idCases: readonly ConformanceCase[] = [rejectsIdsOfOtherZones, badIds, longIds];
