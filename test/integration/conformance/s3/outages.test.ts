// P7, P22: acknowledged writes are stored once and atomically despite lost requests, lost responses and crashes.
import { inspect } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { adopt } from "../../../../src/run/lifecycle/state-transitions.ts";
import type { RunRecord } from "../../../../src/run/run-record.ts";
import {
  admitAndClaim,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  finishOf,
  freshId,
  newSpec,
  nextCommit,
  requireRun,
  takeOverRun,
  taskWrites,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { type Fault, type ProxiedRequest, S3Proxy } from "../../../support/s3/s3-proxy.ts";
import { createBucket, type S3Server, startS3, type TestBucket } from "../../../support/s3.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";

let bucket: TestBucket;
beforeAll(async () => {
  bucket = await createBucket();
}, 60_000);

async function behindProxy(options: { timeoutMs?: number } = {}) {
  const proxy = await S3Proxy.open(bucket.endpoint);
  const prefix = freshId("outage");
  const saver = new S3Saver({ ...bucket.options(proxy.endpoint), prefix, ...options });
  await saver.setup();
  const direct = new S3Saver({ ...bucket.options(), prefix });
  const dispose = async () => {
    await saver.close();
    await direct.close();
    await proxy[Symbol.asyncDispose]();
  };
  return { proxy, saver, direct, [Symbol.asyncDispose]: dispose };
}

const isHeadWrite = ({ method, key, conditional }: ProxiedRequest) =>
  method === "PUT" && conditional && key.includes("/heads/");

/** Injects the fault into the next `times` matching requests. */
function injectFault(proxy: S3Proxy, fault: Fault, matches: (seen: ProxiedRequest) => boolean, times = 1): void {
  let left = times;
  proxy.fault = (seen) => {
    if (left === 0 || !matches(seen)) return undefined;
    left -= 1;
    return fault;
  };
}

test.each<Fault>(["lose", "cut", "refuse", "hang"])(
  "P7, P22: applies every head write once despite the fault '%s'",
  async (fault) => {
    await using fixture = await behindProxy(fault === "hang" ? { timeoutMs: 300 } : {});
    const { proxy, saver, direct } = fixture;
    const spec = newSpec();
    injectFault(proxy, fault, isHeadWrite);
    const { record, created } = await saver.admit({ spec, coordinator: null, whenBusy: "reject" });
    expect([created, record.ticket]).toEqual([true, 1]);
    injectFault(proxy, fault, isHeadWrite);
    const held = toHeldClaim(await saver.claim(claimRequest(record)));
    expect(held.fence.epoch).toBe(1);
    injectFault(proxy, fault, isHeadWrite);
    await commitStep(saver, held);
    injectFault(proxy, fault, isHeadWrite);
    expect(await saver.putWrites([{ fence: held.fence, writes: [taskWrites(held, "t")] }])).toEqual([{ ok: true }]);
    injectFault(proxy, fault, isHeadWrite);
    const adopted = await saver.updateRun(spec.runId, adopt(await requireRun(direct, spec.runId), "coordinator-2"));
    expect(adopted.state.revision).toBe(3);
    injectFault(proxy, fault, isHeadWrite);
    await commitFinalStep(saver, held);
    const read = await requireRun(direct, spec.runId);
    expect([read.state.status, read.state.revision, read.headSeq]).toEqual(["succeeded", 4, 2]);
    const listed = await direct.list({ threadId: spec.threadId, limit: 10 });
    expect(listed.map(({ checkpoint, writes }) => [checkpoint.seq, writes.length])).toEqual([
      [2, 0],
      [1, 1],
    ]);
  },
);

test.each<Fault>(["lose", "cut", "refuse"])(
  "P12: an admission survives the fault '%s' on any of its requests",
  async (fault) => {
    await using fixture = await behindProxy();
    const { proxy, saver, direct } = fixture;
    for (let at = 0; at < 4; at++) {
      const spec = newSpec();
      let seen = 0;
      proxy.fault = () => (seen++ === at ? fault : undefined);
      const { record } = await saver.admit({ spec, coordinator: "c", whenBusy: "reject" });
      proxy.fault = () => undefined;
      expect(await direct.getRun(spec.runId)).toEqual(record);
      expect(record.ticket).toBe(1);
      const live = await direct.listRuns({ statuses: ["queued"], limit: 100 });
      expect(live.map(({ spec: { runId } }) => runId)).toContain(spec.runId);
    }
  },
);

const s3Error = (status: number, code: string, more = "") => ({
  status,
  body: `<Error><Code>${code}</Code>${more}</Error>`,
});
const emptyOk = { status: 200, body: "" };

test.each([s3Error(400, "RequestTimeout"), s3Error(400, "ExpiredToken"), s3Error(307, "TemporaryRedirect"), emptyOk])(
  "stores a commit after a proxy responds once with $status $body",
  async (response) => {
    await using fixture = await behindProxy();
    const held = await admitAndClaim(fixture.saver);
    injectFault(fixture.proxy, response, isHeadWrite);
    await commitStep(fixture.saver, held);
    expect((await fixture.direct.head(held.threadId))?.seq).toBe(1);
  },
);

test.each([{ status: 404, body: "404 page not found" }, emptyOk])(
  "does not mistake a proxy's own $status for a missing thread or an empty run list",
  async (response) => {
    await using fixture = await behindProxy();
    const { proxy, saver, direct } = fixture;
    const held = await admitAndClaim(direct);
    await commitStep(direct, held);
    injectFault(proxy, response, () => true);
    expect((await saver.head(held.threadId))?.seq).toBe(1);
    injectFault(proxy, response, () => true);
    expect(await saver.listRuns({ statuses: ["running"], limit: 10 })).toHaveLength(1);
  },
);

test("errors omit the request details that a response echoes", async () => {
  await using fixture = await behindProxy();
  const repeated = "<CanonicalRequest>x-amz-security-token:the-secret</CanonicalRequest>";
  injectFault(fixture.proxy, s3Error(403, "SignatureDoesNotMatch", repeated), () => true);
  const error = await fixture.saver.head("thread").catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ code: "PermissionDenied", cause: { name: "SignatureDoesNotMatch" } });
  expect(inspect(error, { depth: 10, showHidden: true })).not.toContain("the-secret");
});

test("setup() does not mistake a lost response for missing conditional write support", async () => {
  await using fixture = await behindProxy();
  for (let at = 0; at < 4; at++) {
    let seen = 0;
    fixture.proxy.fault = ({ conditional }) => (conditional && seen++ === at ? "lose" : undefined);
    await fixture.saver.setup();
    expect(seen, "conditional writes sent").toBeGreaterThan(at);
  }
});

test("an admission fails with the server's error after a few attempts", async () => {
  await using fixture = await behindProxy();
  const isRunWrite = ({ method, key }: ProxiedRequest) => method === "PUT" && key.includes("/runs/");
  injectFault(fixture.proxy, s3Error(503, "SlowDown"), isRunWrite, 100);
  await expect(admitAndClaim(fixture.saver)).rejects.toThrow(errorWith("Unavailable", { status: 503 }, "SlowDown"));
  expect(fixture.proxy.requests.filter(isRunWrite)).toHaveLength(4);
});

test("P22: a stale owner's write is FencedOut even if its response is lost", async () => {
  await using fixture = await behindProxy();
  const { proxy, saver, direct } = fixture;
  const zombie = await admitAndClaim(saver);
  await commitStep(saver, zombie);
  const owner = await takeOverRun(direct, zombie);
  await commitStep(direct, owner);
  injectFault(proxy, "lose", isHeadWrite);
  const [response] = await saver.commit([nextCommit(zombie)]);
  expect(response).toMatchObject({ ok: false, error: { code: "FencedOut" } });
  expect((await direct.head(owner.threadId))?.seq).toBe(2);
});

test("P7, P22: acknowledges a commit whose response was lost even if a new owner has built on it", async () => {
  await using fixture = await behindProxy();
  const { proxy, saver, direct } = fixture;
  const first = await admitAndClaim(saver);
  const commit = nextCommit(first);
  let arrived: () => void = () => {};
  const landed = new Promise<void>((resolve) => {
    arrived = resolve;
  });
  let resume: () => void = () => {};
  const gate = new Promise<void>((resolve) => {
    resume = resolve;
  });
  injectFault(proxy, "lose", isHeadWrite);
  proxy.before = async ({ method, key }) => {
    // Holds the read that resolves the outcome until the new owner has committed.
    if (method === "GET" && key.includes("/heads/")) {
      arrived();
      await gate;
    }
  };
  const response = saver.commit([commit]);
  await landed;
  const second = await takeOverRun(direct, first);
  expect(second.head.commitId).toBe(commit.commitId);
  await commitStep(direct, second);
  resume();
  expect(await response).toEqual([{ ok: true }]);
});

test("P22: reports a long outage as Unavailable, and accepts the same commit afterwards", async () => {
  await using fixture = await behindProxy();
  const { proxy, saver, direct } = fixture;
  const held = await admitAndClaim(saver);
  const commit = nextCommit(held);
  proxy.fault = () => "refuse";
  const [response] = await saver.commit([commit]);
  expect(response).toMatchObject({ ok: false, error: { code: "Unavailable" } });
  await expect(saver.getRun(held.runId)).rejects.toMatchObject({ code: "Unavailable" });
  proxy.fault = () => undefined;
  expect(await saver.commit([commit])).toEqual([{ ok: true }]);
  expect((await direct.head(held.threadId))?.commitId).toBe(commit.commitId);
});

test("P9: finds a finished run before and after its outcome moves from the head to the run object", async () => {
  await using fixture = await behindProxy();
  const { proxy, saver, direct } = fixture;
  const threadId = freshId("thread");
  const records: RunRecord[] = [];
  // Loses every third response to a run object write, including those that record outcomes.
  let count = 0;
  proxy.fault = ({ method, key }) =>
    method === "PUT" && key.includes("/runs/") && count++ % 3 === 1 ? "lose" : undefined;
  for (let run = 0; run < 12; run++) {
    const held = await admitAndClaim(saver, { threadId });
    const values = { text: bytes("x".repeat(8_000)) };
    await commitStep(saver, held, { values, finish: finishOf(held) });
    records.push(await requireRun(direct, held.runId));
  }
  proxy.fault = () => undefined;
  for (const record of records) {
    const read = await requireRun(direct, record.spec.runId);
    expect({ ...read, headSeq: 0 }).toEqual({ ...record, headSeq: 0 });
    expect(read.state.status).toBe("succeeded");
  }
  expect(await direct.listRuns({ threadId, limit: 100 })).toHaveLength(12);
});

let server: S3Server | undefined;
afterAll(() => server?.stop());

test("neither loses nor duplicates a step when the server is killed under load", async () => {
  server = await startS3();
  const testBucket = await createBucket(server.url);
  await using saver = new S3Saver({ ...testBucket.options(), prefix: "killed" });
  await saver.setup();
  const threads = await Promise.all(Array.from({ length: 6 }, () => admitAndClaim(saver)));
  const done = new Map<string, number>();
  let stop = false;
  const write = async (held: (typeof threads)[number]): Promise<void> => {
    while (!stop) {
      const commit = nextCommit(held);
      // Retries the identical commit until it is acknowledged (P7).
      for (;;) {
        const [response] = await saver.commit([commit]);
        if (response?.ok) break;
        expect(response?.error.code).toBe("Unavailable");
        if (stop) return;
      }
      held.head = {
        commitId: commit.commitId,
        seq: commit.seq,
        checkpointId: commit.checkpoint!.checkpointId,
        runId: held.runId,
      };
      held.versions = commit.checkpoint!.versions;
      done.set(held.threadId, commit.seq);
    }
  };
  const writers = threads.map(write);
  const atLeast = async (steps: number) => {
    await until(async () => threads.every(({ threadId }) => (done.get(threadId) ?? 0) >= steps), {
      what: `${steps} steps`,
      timeoutMs: 60_000,
    });
  };
  for (let round = 1; round <= (isLong ? 3 : 1); round++) {
    const before = Math.max(0, ...done.values());
    await atLeast(before + 3);
    await server.kill();
    await server.start();
  }
  await atLeast(Math.max(...done.values()) + 3);
  stop = true;
  await Promise.all(writers);
  await using reader = new S3Saver({ ...testBucket.options(), prefix: "killed" });
  for (const { threadId } of threads) {
    const head = await reader.head(threadId);
    expect(head!.seq).toBeGreaterThanOrEqual(done.get(threadId)!);
    const all = await reader.list({ threadId, limit: 1_000 });
    expect(all.map(({ checkpoint }) => checkpoint.seq)).toEqual(
      Array.from({ length: head!.seq }, (_, index) => head!.seq - index),
    );
  }
}, 180_000);
