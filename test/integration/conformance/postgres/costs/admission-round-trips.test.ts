/** The admission of a run also claims it. */
import { expect, test, vi } from "vitest";
import { workflow } from "../../../../../src/mod.ts";
import { inApp } from "../../../../support/in-app.ts";
import { PostgresFixture } from "../fixture.ts";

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
