// Crashes a primary under load and promotes its standby.
import postgres from "postgres";
import { expect, test } from "vitest";
import { PostgresSaver } from "../../../../../adapters/postgres/mod.ts";
import { commitFinalStep } from "../../../../../src/testing/conformance/fixtures.ts";
import { until } from "../../../../support/wait.ts";
import { commitWhile, createWriters, expectExactlyOnce, type Writer } from "../commit-workload.ts";
import { RestartableServer } from "../fixture.ts";

const schema = "agentmatic";

test("P7: failover to a synchronous standby loses no acknowledged commit", async () => {
  await using primary = await RestartableServer.start();
  await using standby = await primary.startStandby();
  const primarySql = postgres(primary.url, { max: 1 });
  const isStreaming = async () =>
    (await primarySql`SELECT FROM pg_stat_replication WHERE state = 'streaming'`).length > 0;
  await until(isStreaming, { what: "the standby to stream", timeoutMs: 30_000 });
  await primary.configure({}, { synchronous_standby_names: "*" });
  await until(async () => (await primarySql`SELECT FROM pg_stat_replication WHERE sync_state = 'sync'`).length > 0, {
    what: "the standby to be synchronous",
    timeoutMs: 10_000,
  });
  await primarySql.end();
  const [primaryUrl, standbyUrl] = [new URL(primary.url), new URL(standby.url)];
  const url = primary.url.replace(primaryUrl.host, `${primaryUrl.host},${standbyUrl.host}`);
  const saver = new PostgresSaver({ url: `${url}?target_session_attrs=read-write`, schema });
  await saver.setup();
  const writers = await createWriters(saver, 8);
  let stop = false;
  const working = Promise.all(writers.map((writer) => commitWhile(saver, writer, () => !stop)));
  await waitForCommits(writers);
  await primary.stop("SIGQUIT");
  const standbySql = postgres(standby.url, { max: 2 });
  await standbySql`SELECT pg_promote()`;
  await waitForCommits(writers);
  stop = true;
  await working;
  for (const { held } of writers) expect((await saver.head(held.threadId))?.seq).toBe(held.head.seq);
  await expectExactlyOnce({ admin: standbySql, schema }, writers);
  await commitFinalStep(saver, writers[0]!.held);
  await saver.close();
  await standbySql.end();
}, 90_000);

async function waitForCommits(writers: readonly Writer[]): Promise<void> {
  const count = () => writers.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0);
  const before = count();
  await until(() => count() > before + 100, { what: "a hundred commits", timeoutMs: 30_000 });
}
