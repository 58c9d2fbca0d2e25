/** A page that follows more runs than its browser has connections. */
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { createRunStore, runHandler } from "../../../../src/sdk/agent/remote/mod.ts";
import { until } from "../../../support/wait.ts";

test("fifty stores follow their runs, and leave connections free for the page", async () => {
  const invoice = workflow("invoice", async (total: number, ctx) => (ctx.interrupt(`Pay ${total}?`) ? total : 0));
  const app = createApp({ graphs: { invoice }, store: new MemorySaver() });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  const handle = runHandler(app.graphs.invoice, { authorize: () => true });
  const reads = { open: 0, most: 0 };
  const fetch = (url: string, init: RequestInit) => {
    if (init.signal) reads.most = Math.max(reads.most, ++reads.open);
    init.signal?.addEventListener("abort", () => reads.open--);
    return handle(new Request(url, init));
  };
  const totals = Array.from({ length: 50 }, (_, total) => total);
  const runs = await Promise.all(totals.map((total) => app.graphs.invoice.submit(total)));
  const stores = runs.map(({ id }) => createRunStore({ api: "http://many.test/runs", id, fetch }));
  for (const store of stores) onTestFinished(store.subscribe(() => {}));
  const allAre = (status: string) =>
    until(() => stores.every((store) => store.getSnapshot().status === status), { what: status });

  await allAre("interrupted");
  // The last run is answered by someone else, so its store learns of that only by polling.
  await runs.at(-1)!.answer(stores.at(-1)!.getSnapshot().interrupts[0]!.id, true);
  for (const store of stores.slice(0, -1)) await store.answer(store.getSnapshot().interrupts[0]!.id, true);
  await allAre("succeeded");
  expect(stores.map((store) => store.getSnapshot().output)).toEqual(totals);
  expect(reads).toEqual({ open: 0, most: 4 });
});
