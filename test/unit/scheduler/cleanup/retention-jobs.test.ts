import { describe, expect, test, vi } from "vitest";
import { MemorySaver, type Saver } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { ThreadRuleStore } from "../../../../src/run/residency/thread-rule-store.ts";
import { closeJobs, startJobs } from "../../../../src/scheduler/background-jobs.ts";
import { createRetentionJobs } from "../../../../src/scheduler/cleanup/retention-jobs.ts";
import { encrypted, erase, KeyRing, RegionalSaver, RunExpiry, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { openDataApi, seedRun } from "../../../support/data-api.ts";
import { until } from "../../../support/wait.ts";

const hourMs = 3_600_000;

const encode = (text: string) => new TextEncoder().encode(text);

async function readSweepDocuments(store: Saver): Promise<string> {
  const documents = await store.listDocuments({ prefix: "sweep/", limit: 100 });
  return documents.map(({ value }) => new TextDecoder().decode(value)).join();
}

/** Runs workers in turn, an hour apart. Each lives for five seconds, and each read of a thread's runs takes one. */
async function runShortLivedWorkers(saver: Saver, ports: ReturnType<typeof virtualPorts>, ttl: string): Promise<void> {
  const listRuns = saver.listRuns.bind(saver);
  using _slow = vi.spyOn(saver, "listRuns").mockImplementation(async (query) => {
    if (query.threadId) await sleep(ports.timers, 1_000);
    return await listRuns(query);
  });
  for (let worker = 0; worker < 12; worker++) {
    const jobs = createRetentionJobs(saver, ports, { [ttl]: 24 * hourMs });
    startJobs(jobs, "worker");
    await ports.advance(5_000);
    await closeJobs(jobs);
    await ports.advance(hourMs);
  }
}

test.each([
  [{}, [0, 0]],
  [{ threadTtlMs: 10_000 }, [1, 0]],
  [{ runTtlMs: 10_000 }, [0, 1]],
])("a worker with %o runs only those sweeps, until it stops", async (options, counts) => {
  using threads = vi.spyOn(ThreadExpiry.prototype, "sweep");
  using runs = vi.spyOn(RunExpiry.prototype, "sweep");
  const ports = virtualPorts();
  const jobs = createRetentionJobs(new MemorySaver(), ports, options);
  startJobs(jobs, "worker");
  await ports.advance(1_500);
  await closeJobs(jobs);
  await ports.advance(10_000);
  expect([threads.mock.calls.length, runs.mock.calls.length]).toEqual(counts);
});

test.each(["threadTtlMs", "runTtlMs"])("workers that live for seconds apply %s from its second hour", async (name) => {
  const ports = virtualPorts();
  const saver = new MemorySaver();
  for (const runId of ["old", "newest"]) await seedRun(saver, { runId, threadId: "t", atMs: 0 });
  const survivesWorker = async (ttlHours: number) => {
    const jobs = createRetentionJobs(saver, ports, { [name]: ttlHours * hourMs });
    startJobs(jobs, "worker");
    await ports.advance(5_000);
    await closeJobs(jobs);
    await ports.advance(hourMs);
    return (await saver.getRun("old")) !== undefined;
  };
  expect([await survivesWorker(48), await survivesWorker(24), await survivesWorker(24)]).toEqual([true, true, false]);
});

test("workers finish a scan of runs that outlasts each of them", async () => {
  const [saver, ports] = [new MemorySaver(), virtualPorts()];
  for (const id of "abcdefgh") await seedRun(saver, { runId: id, threadId: id, atMs: 0 });
  for (const runId of ["old", "youngest"]) await seedRun(saver, { runId, threadId: "t", atMs: 0 });
  await runShortLivedWorkers(saver, ports, "runTtlMs");
  expect((await saver.listRuns({ limit: 100 })).map(({ spec }) => spec.runId)).toEqual([..."abcdefgh", "youngest"]);
});

test("workers finish a scan of thread records that outlasts each of them", async () => {
  const [saver, ports] = [new MemorySaver(), virtualPorts()];
  const data = openDataApi(saver, { ports });
  for (const threadId of "abcdefghz") await data.createThread({ threadId });
  await ports.advance(25 * hourMs);
  for (const id of "abcdefgh") await seedRun(saver, { runId: id, threadId: id, atMs: ports.clock.wallMs() });
  await runShortLivedWorkers(saver, ports, "threadTtlMs");
  const records = await saver.listDocuments({ prefix: "thread/", limit: 100 });
  expect(records.map(({ key }) => key.at(-1))).toEqual([..."abcdefgh"]);
});

test("one zone's store gets no position that names another zone's run", async () => {
  const [eu, us] = [
    new MemorySaver({ region: "eu-west-1", zone: "eu" }),
    new MemorySaver({ region: "us-east-1", zone: "us" }),
  ];
  for (const id of "abcdefgh") await seedRun(us, { runId: `us::${id}`, atMs: 0 });
  using put = vi.spyOn(eu, "putDocument");
  await runShortLivedWorkers(new RegionalSaver({ eu, us }), virtualPorts(), "runTtlMs");
  expect(new Set(put.mock.calls.map(([{ value }]) => new TextDecoder().decode(value)))).toEqual(
    new Set(['{"format":1}']),
  );
});

describe("erasure", () => {
  /** Starts a worker whose overdue sweep takes a second for each of Mia's threads. */
  async function startSlowSweep() {
    const [saver, ports] = [new MemorySaver(), virtualPorts()];
    const data = openDataApi(saver, { ports });
    for (const id of "abcdefgh") await data.createThread({ threadId: `acme/mia-${id}` });
    const serve = async (lifeMs: number) => {
      const jobs = createRetentionJobs(saver, ports, { threadTtlMs: 24 * hourMs });
      startJobs(jobs, "worker");
      await ports.advance(lifeMs);
      return jobs;
    };
    await closeJobs(await serve(5_000));
    await ports.advance(25 * hourMs);
    for (const id of "abcdefgh")
      await seedRun(saver, { runId: `acme/mia-${id}`, threadId: `acme/mia-${id}`, atMs: ports.clock.wallMs() });
    const slow = vi.spyOn(saver, "listRuns").mockImplementation(async (query) => {
      if (query.threadId) await sleep(ports.timers, 1_000);
      return await MemorySaver.prototype.listRuns.call(saver, query);
    });
    const jobs = await serve(3_500);
    slow.mockRestore();
    return { saver, ports, jobs };
  }

  test("removes a thread's ID from the position of a stopped sweep", async () => {
    const { saver, jobs } = await startSlowSweep();
    await closeJobs(jobs);
    expect(await readSweepDocuments(saver)).toContain("mia");
    await erase(saver, { tenant: "acme" }, { dryRun: true });
    expect(await readSweepDocuments(saver)).toContain("mia");
    expect(await erase(saver, { tenant: "acme" })).toMatchObject({ threads: 8 });
    expect(await readSweepDocuments(saver)).toBe('{"format":1}');
  });

  test("keeps a running sweep from storing an ID that it read earlier", async () => {
    const { saver, ports, jobs } = await startSlowSweep();
    await erase(saver, { tenant: "acme" });
    // The sweep must not get to its end, which would remove the position.
    const outage = vi.spyOn(saver, "listDocuments").mockRejectedValue(new Error("outage"));
    await ports.advance(5_000);
    await closeJobs(jobs);
    outage.mockRestore();
    expect(await readSweepDocuments(saver)).toBe('{"format":1}');
  });
});

describe.each(["threadTtlMs", "runTtlMs"])("%s on an EU store", (ttl) => {
  async function setUp(rule: readonly string[] | undefined) {
    const [saver, ports] = [new MemorySaver({ region: "eu-west-1" }), virtualPorts()];
    for (const runId of ["old", "newest"]) await seedRun(saver, { runId, threadId: "t", atMs: 0 });
    if (rule) await new ThreadRuleStore(saver, ports.ids).narrow("t", { regions: rule });
    const serve = async (region: string, lifeMs: number) => {
      const jobs = createRetentionJobs(saver, ports, { [ttl]: 24 * hourMs, region });
      startJobs(jobs, "worker");
      await ports.advance(lifeMs);
      await closeJobs(jobs);
    };
    return { saver, ports, serve };
  }

  test.each(["us-east-1", ""])("is left to others by a worker in %j that a rule excludes", async (region) => {
    const { saver, ports, serve } = await setUp(["eu-west-1"]);
    using listRuns = vi.spyOn(saver, "listRuns");
    using listDocuments = vi.spyOn(saver, "listDocuments");
    await serve(region, 3 * hourMs);
    await serve(region, 5_000);
    expect(listRuns).not.toHaveBeenCalled();
    expect(new Set(listDocuments.mock.calls.map(([{ prefix }]) => prefix))).toEqual(new Set(["residency/"]));
    const warning = { fields: { region } };
    expect(ports.lines.filter(({ level }) => level === "warn")).toMatchObject([warning, warning]);
    await serve("eu-central-1", 5_000);
    expect(await saver.getRun("old")).toBeUndefined();
  });

  test.each([
    ["is not JSON", "{", "Restore"],
    ["has no regions", '{"format":1}', "Restore"],
    ["has invalid regions", '{"format":1,"regions":["us-east-1",7]}', "Restore"],
    ["has a newer format", '{"format":2,"regions":["us-east-1"]}', "Upgrade"],
  ])("is left to a worker in the zone if a rule %s", async (_, text, fix) => {
    const { saver, ports, serve } = await setUp(undefined);
    await saver.putDocument({ key: "residency/t", version: "1", expected: null, value: encode(text) });
    using listRuns = vi.spyOn(saver, "listRuns");
    await serve("us-east-1", 3 * hourMs);
    await serve("us-east-1", 5_000);
    expect(listRuns).not.toHaveBeenCalled();
    const warning = { message: expect.stringContaining(fix), fields: { document: "residency/t" } };
    expect(ports.lines.filter(({ level }) => level === "warn")).toMatchObject([warning, warning]);
    await serve("eu-central-1", 5_000);
    expect(await saver.getRun("old")).toBeUndefined();
  });

  test("is left to others by a worker that cannot decrypt a rule", async () => {
    const [store, ports] = [new MemorySaver({ region: "eu-west-1" }), virtualPorts()];
    const withKey = (id: string) => encrypted(store, { keys: KeyRing.parse(`${id}:${btoa(id.repeat(32))}`) });
    await new ThreadRuleStore(withKey("a"), ports.ids).narrow("t", { regions: ["eu-west-1"] });
    using listRuns = vi.spyOn(store, "listRuns");
    const jobs = createRetentionJobs(withKey("b"), ports, { [ttl]: 10_000, region: "us-east-1" });
    startJobs(jobs, "worker");
    await ports.advance(1_500);
    // Virtual time does not wait for decryption.
    await until(() => ports.lines.length + listRuns.mock.calls.length > 0, { what: "the sweep" });
    await closeJobs(jobs);
    expect(listRuns).not.toHaveBeenCalled();
    expect(ports.lines).toMatchObject([{ level: "warn", fields: { document: "residency/t" } }]);
  });

  test.each(["{", '{"format":1,"regions":["eu-west-1"]}'])(
    "leaves other zones unaffected by the rule %s",
    async (text) => {
      const ports = virtualPorts();
      const eu = new MemorySaver({ region: "eu-west-1", zone: "eu" });
      const saver = new RegionalSaver({ eu, us: new MemorySaver({ region: "us-east-1", zone: "us" }) });
      for (const zone of ["eu", "us"])
        for (const id of ["old", "youngest"])
          await seedRun(saver, { runId: `${zone}::${id}`, threadId: `${zone}::t`, atMs: 0 });
      await eu.putDocument({ key: "residency/eu::t", version: "1", expected: null, value: encode(text) });
      using listRuns = vi.spyOn(eu, "listRuns");
      const jobs = createRetentionJobs(saver, ports, { [ttl]: 24 * hourMs, region: "us-east-1" });
      startJobs(jobs, "worker");
      await ports.advance(hourMs + 5_000);
      await closeJobs(jobs);
      expect(listRuns).not.toHaveBeenCalled();
      expect(await saver.getRun("us::old")).toBeUndefined();
    },
  );

  test.each([undefined, ["eu-west-1", "us-east-1"]].map((rule) => ({ rule })))(
    "is applied from another zone under the rule $rule",
    async ({ rule }) => {
      const { saver, serve } = await setUp(rule);
      await serve("us-east-1", hourMs + 5_000);
      expect(await saver.getRun("old")).toBeUndefined();
    },
  );
});
