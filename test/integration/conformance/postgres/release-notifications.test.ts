// P19: NOTIFY announces a released thread only if a run is queued on it, and listeners reconnect.
import { expect, test } from "vitest";
import {
  admitAndClaim,
  admitRun,
  commitFinalStep,
  endState,
  requireRun,
} from "../../../../src/testing/conformance/fixtures.ts";
import { startPgBouncer } from "../../../support/pgbouncer.ts";
import { until } from "../../../support/wait.ts";
import { Stage } from "./fixture.ts";

test("P19: notifies other processes of a finished run only if another run is queued", async () => {
  await using stage = await Stage.open();
  const [a, b] = [await stage.saver(), await stage.saver()];
  const heard: string[] = [];
  const ignore = b.releases?.listen((threadId) => heard.push(threadId));
  await listening(stage, 1);
  const alone = await admitAndClaim(a, { threadId: "alone" });
  await commitFinalStep(a, alone);
  const first = await admitAndClaim(a, { threadId: "behind" });
  await admitRun(a, { threadId: "behind" });
  await commitFinalStep(a, first);
  await until(() => heard.length > 0, { what: "the first notification" });
  const second = await admitAndClaim(a, { threadId: "cancelled" });
  await admitRun(a, { threadId: "cancelled" });
  await a.updateRun(second.runId, endState(await requireRun(a, second.runId), "cancelled"));
  await until(() => heard.length > 1, { what: "the second notification" });
  expect(heard).toEqual(["behind", "cancelled"]);
  ignore?.();
  const third = await admitAndClaim(a, { threadId: "ignored" });
  await admitRun(a, { threadId: "ignored" });
  let told = false;
  b.releases?.listen(() => {
    told = true;
  });
  await commitFinalStep(a, third);
  await until(() => told, { what: "the new listener's notification" });
  expect(heard).toHaveLength(2);
});

test("P19: listens again after losing the connection", async () => {
  await using stage = await Stage.open();
  const saver = await stage.saver();
  let heard = 0;
  saver.releases?.listen(() => {
    heard += 1;
  });
  await listening(stage, 1);
  await stage.admin`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'LISTEN%'
    AND datname = current_database()`;
  await listening(stage, 0);
  await listening(stage, 1);
  const holding = await admitAndClaim(saver);
  await admitRun(saver, { threadId: holding.threadId });
  await commitFinalStep(saver, holding);
  await until(() => heard > 0, { what: "a notification" });
});

test("listens with a user-supplied pool, but not through a pooler", async () => {
  await using stage = await Stage.open();
  await using pooler = await startPgBouncer(stage.url);
  const pooled = await stage.saver({ url: pooler.url, pooler: true });
  expect(pooled.releases).toBeUndefined();
  const saver = await stage.saver({ sql: stage.admin });
  let heard = 0;
  saver.releases?.listen(() => {
    heard += 1;
  });
  await listening(stage, 1);
  // A saver behind a pooler still sends notifications.
  const holding = await admitAndClaim(pooled);
  await admitRun(pooled, { threadId: holding.threadId });
  await commitFinalStep(pooled, holding);
  await until(() => heard > 0, { what: "a notification" });
  await saver.close();
  await listening(stage, 0);
});

async function listening(stage: Stage, count: number): Promise<void> {
  const found = async () => {
    const rows = await stage.admin`SELECT FROM pg_stat_activity WHERE query LIKE 'LISTEN%' AND state = 'idle'
      AND datname = current_database()`;
    return rows.length === count;
  };
  await until(found, { what: `${count} listening connections`, timeoutMs: 10_000 });
}
