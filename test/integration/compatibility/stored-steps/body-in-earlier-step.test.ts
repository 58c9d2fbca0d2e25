import { join } from "node:path";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import * as current from "../../../../src/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { startLoopbackService } from "../../../support/network/loopback-service.ts";
import { createProject } from "../../../support/project.ts";
import { checkoutRelease } from "../../../support/releases.ts";
import { loadPublicApi } from "../checkout.ts";

test("a round that release 0.7 began keeps real values and its requests, and the next round does not", async () => {
  using service = await startLoopbackService();
  const drawn = new Set<string>();
  const define = ({ workflow }: Pick<typeof current, "workflow">, options: object = {}) =>
    workflow({ name: "flow", ...options }, async (round: number, ctx) => {
      drawn.add(crypto.randomUUID());
      await (await fetch(`${service.url}/${round}`)).text();
      await ctx.store.put(["rounds"], "latest", { round });
      for (const question of ["first?", "second?"]) ctx.interrupt(question);
      return ctx.continueAsNew(round + 1);
    });
  const path = join(createProject(), "store.db");
  const old = await loadPublicApi(checkoutRelease("0.7.0"), [".", "./sqlite"]);
  const checkpointer = new old.SqliteSaver({ path });
  await checkpointer.setup();
  await define(old, { checkpointer }).invoke(1, { threadId: "t" });
  await checkpointer.close();

  await using app = createApp({
    name: path,
    graphs: { flow: define(current) },
    store: `sqlite://${path}`,
    logger: { log() {} },
  });
  await app.start();
  const answer = () => app.graphs.flow.invoke(new current.Command({ resume: "yes" }), { threadId: "t" });
  await answer();
  expect([drawn.size, service.received]).toEqual([2, ["/1", "/1"]]);
  await expect(answer()).rejects.toEqual(errorWith("FailedPrecondition", { reason: "replay-effect-outside-task" }));
  expect(service.received).toEqual(["/1", "/1", "/1", "/2"]);
});
