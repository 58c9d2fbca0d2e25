// Crashes a primary under load and promotes its standby.
import postgres from "postgres";
import { expect, test } from "vitest";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { commitFinalStep } from "../../../../src/testing/conformance/fixtures.ts";
import { until } from "../../../support/wait.ts";
import { expectExactlyOnce, type Line, lines, work } from "./commit-workload.ts";
import { OwnServer } from "./fixture.ts";

const schema = "agentmatic";

test("P7: failover to a synchronous standby loses no acknowledged commit", async () => {
  await using first = await OwnServer.start();
  await using second = await first.follower();
  const here = postgres(first.url, { max: 1 });
  const follows = async () => (await here`SELECT FROM pg_stat_replication WHERE state = 'streaming'`).length > 0;
  await until(follows, { what: "the standby to stream", timeoutMs: 30_000 });
  await first.configure({}, { synchronous_standby_names: "*" });
  await until(async () => (await here`SELECT FROM pg_stat_replication WHERE sync_state = 'sync'`).length > 0, {
    what: "the standby to be synchronous",
    timeoutMs: 10_000,
  });
  await here.end();
  const [one, two] = [new URL(first.url), new URL(second.url)];
  const url = first.url.replace(one.host, `${one.host},${two.host}`);
  const saver = new PostgresSaver({ url: `${url}?target_session_attrs=read-write`, schema });
  await saver.setup();
  const all = await lines(saver, 8);
  let stop = false;
  const working = Promise.all(all.map((line) => work(saver, line, () => !stop)));
  await growing(all);
  await first.stop("SIGQUIT");
  const there = postgres(second.url, { max: 2 });
  await there`SELECT pg_promote()`;
  await growing(all);
  stop = true;
  await working;
  for (const { holding } of all) expect((await saver.head(holding.threadId))?.seq).toBe(holding.head.seq);
  await expectExactlyOnce({ admin: there, schema }, all);
  await commitFinalStep(saver, all[0]!.holding);
  await saver.close();
  await there.end();
}, 90_000);

async function growing(all: readonly Line[]): Promise<void> {
  const count = () => all.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0);
  const before = count();
  await until(() => count() > before + 100, { what: "a hundred commits", timeoutMs: 30_000 });
}
