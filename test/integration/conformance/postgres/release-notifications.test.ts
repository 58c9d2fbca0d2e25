// P19: NOTIFY announces a released thread only if a run is queued on it, and listeners reconnect.
import { expect, test } from "vitest";
import {
  admitAndClaim,
  admitRun,
  commitFinalStep,
  endState,
  requireRun,
} from "../../../../src/testing/conformance/fixtures.ts";
import { startPgBouncer } from "../../../support/postgres/pgbouncer.ts";
import { until } from "../../../support/wait.ts";
import { PostgresFixture } from "./fixture.ts";

test("P19: notifies other processes of a finished run only if another run is queued", async () => {
  await using fixture = await PostgresFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  const notifications: string[] = [];
  const unsubscribe = b.releases?.listen((threadId) => notifications.push(threadId));
  await waitForListeners(fixture, 1);
  const alone = await admitAndClaim(a, { threadId: "alone" });
  await commitFinalStep(a, alone);
  const first = await admitAndClaim(a, { threadId: "behind" });
  await admitRun(a, { threadId: "behind" });
  await commitFinalStep(a, first);
  await until(() => notifications.length > 0, { what: "the first notification" });
  const second = await admitAndClaim(a, { threadId: "cancelled" });
  await admitRun(a, { threadId: "cancelled" });
  await a.updateRun(second.runId, endState(await requireRun(a, second.runId), "cancelled"));
  await until(() => notifications.length > 1, { what: "the second notification" });
  expect(notifications).toEqual(["behind", "cancelled"]);
  unsubscribe?.();
  const third = await admitAndClaim(a, { threadId: "ignored" });
  await admitRun(a, { threadId: "ignored" });
  let wasNotified = false;
  b.releases?.listen(() => {
    wasNotified = true;
  });
  await commitFinalStep(a, third);
  await until(() => wasNotified, { what: "the new listener's notification" });
  expect(notifications).toHaveLength(2);
});

test("P19: listens again after losing the connection", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  let notifications = 0;
  saver.releases?.listen(() => {
    notifications += 1;
  });
  await waitForListeners(fixture, 1);
  await fixture.admin`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'LISTEN%'
    AND datname = current_database()`;
  await waitForListeners(fixture, 0);
  await waitForListeners(fixture, 1);
  const held = await admitAndClaim(saver);
  await admitRun(saver, { threadId: held.threadId });
  await commitFinalStep(saver, held);
  await until(() => notifications > 0, { what: "a notification" });
});

test("listens with a user-supplied pool, but not through a pooler", async () => {
  await using fixture = await PostgresFixture.open();
  await using pooler = await startPgBouncer(fixture.url);
  const pooled = await fixture.saver({ url: pooler.url, pooler: true });
  expect(pooled.releases).toBeUndefined();
  const saver = await fixture.saver({ sql: fixture.admin });
  let notifications = 0;
  saver.releases?.listen(() => {
    notifications += 1;
  });
  await waitForListeners(fixture, 1);
  // A saver behind a pooler still sends notifications.
  const held = await admitAndClaim(pooled);
  await admitRun(pooled, { threadId: held.threadId });
  await commitFinalStep(pooled, held);
  await until(() => notifications > 0, { what: "a notification" });
  await saver.close();
  await waitForListeners(fixture, 0);
});

async function waitForListeners(fixture: PostgresFixture, count: number): Promise<void> {
  const found = async () => {
    const rows = await fixture.admin`SELECT FROM pg_stat_activity WHERE query LIKE 'LISTEN%' AND state = 'idle'
      AND datname = current_database()`;
    return rows.length === count;
  };
  await until(found, { what: `${count} listening connections`, timeoutMs: 10_000 });
}
