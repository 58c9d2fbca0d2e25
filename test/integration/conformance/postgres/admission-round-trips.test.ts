/** The admission of a run also claims it and looks for held runs. */
import { expect, test, vi } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { admitRun } from "../../../../src/run/lifecycle/multitask-strategies.ts";
import { newSpec } from "../../../../src/testing/conformance/fixtures.ts";
import { inApp } from "../../../support/in-app.ts";
import { PostgresFixture } from "./fixture.ts";

test("a lone invoke reads nothing and makes no separate claim", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  const app = await inApp({ job: workflow("job", (_: number, ctx) => ctx.task("only", () => 1)) }, saver);
  await app.graphs.job.invoke(0, { threadId: "first" });
  const [claim, getDocument] = [vi.spyOn(saver, "claim"), vi.spyOn(saver, "getDocument")];
  expect(await app.graphs.job.invoke(0, { threadId: "second" })).toBe(1);
  expect(claim).not.toHaveBeenCalled();
  expect(getDocument.mock.calls.filter(([key]) => key.includes("second"))).toEqual([]);
  await app.close({ drainMs: 0 });
});

test("only input for an idle thread with held runs is checked for room and may be held", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  await saver.putDocument({ key: "held/holds", version: "1", expected: null, value: new Uint8Array(1) });
  const admit = async (threadId: string) => {
    const checkRoom = vi.fn(async () => {});
    const request = { spec: newSpec({ threadId }), coordinator: null, whenBusy: "enqueue" } as const;
    const { record } = await admitRun(saver, request, undefined, checkRoom);
    return { holdable: record.spec.holdable, ticket: record.ticket, checks: checkRoom.mock.calls.length };
  };
  expect(await Promise.all([admit("free"), admit("holds")])).toEqual([
    { holdable: undefined, ticket: 1, checks: 0 },
    { holdable: true, ticket: 1, checks: 1 },
  ]);
  expect(await admit("free")).toEqual({ holdable: true, ticket: 2, checks: 0 });
});
