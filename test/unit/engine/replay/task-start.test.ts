import { describe, expect, it } from "vitest";
import type { NodeRunContext } from "../../../../src/mod.ts";
import { inBranches, lacksV8Traces, runProgram } from "./program.ts";

function fetchPages(ctx: NodeRunContext) {
  const pages: Promise<number>[] = [];
  for (const query = { page: 1 }; query.page <= 3; query.page++)
    pages.push(ctx.task("fetch", ({ page }) => page, query));
  return Promise.all(pages);
}

describe.each([false, true])("a task whose argument its caller changes next (no checkpointer: %s)", (isEphemeral) => {
  const setup = { isEphemeral, maxAttempts: 2 };

  it.skipIf(lacksV8Traces)("starts first in sequential code after plain I/O", async () => {
    const report = await runProgram(async (ctx, { io }) => {
      await io(10);
      return (await fetchPages(ctx)).join();
    }, setup);
    expect(report).toMatchObject({ output: "1,2,3", warnings: [] });
  });

  it("is reported if its branch has to store something first", async () => {
    const report = await runProgram(
      async (ctx, { lookUp }) => (await inBranches((_name, index) => lookUp(index).then(() => fetchPages(ctx)))).join(),
      setup,
    );
    expect(report).toMatchObject(isEphemeral ? { output: "1,2,3,1,2,3" } : { warnings: ["replay-arguments-mutated"] });
  });
});
