import { expect, test, vi } from "vitest";
import { AgentmaticError, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { createDeployment } from "../job-apps.ts";

test("a submission that is repeated after a store error has its place when it returns", async () => {
  const { ports, start, openStore } = createDeployment();
  const order: string[] = [];
  const job = workflow({ name: "job", key: () => "account" }, async (name: string, ctx) => {
    if (name === "holder") await ctx.waitForSignal("go");
    await ctx.task("note", () => order.push(name));
  });
  const store = openStore();
  const put = store.putDocument.bind(store);
  let entryWrites = 0;
  // The first entry is refused, and the coordinator's own second try is slow.
  vi.spyOn(store, "putDocument").mockImplementation(async (document) => {
    const count = document.key.startsWith("inline/") ? ++entryWrites : 0;
    if (count === 1) throw new AgentmaticError("Unavailable", "The store is unreachable.");
    if (count === 2) await sleep(ports.timers, 5_000);
    return await put(document);
  });
  const app = await start({ job }, { store });
  const submit = (name: string) => ports.settle(app.graphs.job.submit(name, { runId: name }));
  const holder = await submit("holder");
  await expect(submit("first")).rejects.toMatchObject({ code: "Unavailable" });
  await ports.advance(100);
  await submit("first");
  await submit("second");
  await ports.settle(holder.signal("go"));
  await ports.advance(30_000);
  expect(order).toEqual(["holder", "first", "second"]);
});
