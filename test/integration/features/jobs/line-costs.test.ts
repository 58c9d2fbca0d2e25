/** What keys cost the store in a burst, in a backlog, and once they have finished. */

import { expect, test, vi } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { type JobOptions, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { encodeHead } from "../../../../src/storage/waits/lines/line-documents.ts";
import { MemoryBucket } from "../../../support/s3/s3-memory-bucket.ts";
import { createDeployment } from "../job-apps.ts";

/** An app skips its periodic work on lines if it knows that time is virtual, so these get ordinary timers. */
function deploy() {
  const deployment = createDeployment();
  const { ports } = deployment;
  return { ...deployment, periodic: { ...ports, timers: { after: ports.timers.after.bind(ports.timers) } } };
}

test("on S3, an idle app reads no finished key, and still repairs a line whose reminder is lost", async () => {
  const { start, ports, periodic } = deploy();
  const client = new MemoryBucket().client();
  const store = new S3Saver({ bucket: "runs", client });
  const job = workflow({ name: "job", key: (id: number) => `${id}` }, (id: number) => id);
  const { graphs } = await start({ job }, { store, ports: periodic });
  const finish = (id: number) => graphs.job.submit(id, { runId: `r${id}` }).then((run) => run.result());
  await ports.settle(Promise.all([1, 2, 3].map(finish)));
  await ports.advance(2_000);
  const send = vi.spyOn(client, "send");
  await ports.advance(11_000);
  const requests = send.mock.calls.map(([{ input }]) => JSON.stringify(input));
  expect(requests.filter((request) => request.includes("/line/"))).toEqual([]);

  const { line } = (await store.getRun("r1"))!.spec.places![0]!;
  await store.putDocument(encodeHead(line, { limit: 1, holders: ["r1"], isKey: true }, null, ports.ids));
  const next = await ports.settle(graphs.job.submit(1));
  await ports.advance(11_000);
  expect((await next.get()).status).toBe("succeeded");
});

test.each<Pick<JobOptions<number>, "debounceMs" | "whenBusy">>([{ debounceMs: 60_000 }, { whenBusy: "interrupt" }])(
  "with %j, a submission costs as much in a large burst as in a small one, and one run remains",
  async (options) => {
    const { start, ports, openStore } = deploy();
    const done: number[] = [];
    const job = workflow({ name: "job", key: (size: number) => `${size}`, ...options }, (size: number, ctx) =>
      ctx.task("work", () => sleep(ports.timers, 5_000, ctx.signal).then(() => void done.push(size))),
    );
    const store = openStore();
    const calls = (["getRun", "updateRun", "getDocument", "listDocuments"] as const).map((name) =>
      vi.spyOn(store, name),
    );
    const replicas = [await start({ job }, { store }), await start({ job })];
    const costs: number[] = [];
    for (const size of [20, 160]) {
      for (const spy of calls) spy.mockClear();
      await ports.settle(Promise.all(Array.from({ length: size }, (_, n) => replicas[n % 2]!.graphs.job.submit(size))));
      await ports.advance(70_000);
      costs.push(calls.reduce((sum, { mock }) => sum + mock.calls.length, 0) / size);
    }
    expect(costs[1]).toBeLessThan(1.5 * costs[0]!);
    expect(done).toEqual([20, 160]);
  },
);

test("keyed runs that wait for a slot write nothing, also after a restart, and get a reminder when they start", async () => {
  const { start, ports, periodic, openStore } = deploy();
  const job = workflow({ name: "job", key: (id: number) => `${id}` }, (_: number, ctx) =>
    ctx.task("work", () => sleep(ports.timers, 100_000, ctx.signal)),
  );
  const store = openStore();
  const put = vi.spyOn(store, "putDocument");
  const countRemindedLines = async () => {
    await ports.advance(15_000);
    put.mockClear();
    await ports.advance(15_000);
    const reminders = put.mock.calls.filter(([{ key }]) => key.startsWith("linecheck/"));
    return new Set(reminders.map(([{ value }]) => JSON.parse(new TextDecoder().decode(value)).line)).size;
  };
  const first = await start({ job }, { store, ports: periodic, slots: 1 });
  await ports.settle(Promise.all(Array.from({ length: 20 }, (_, id) => first.graphs.job.submit(id))));
  expect(await countRemindedLines()).toBe(1);
  await ports.settle(first.close({ drainMs: 0 }));
  await start({ job }, { store, ports: periodic, slots: 3 });
  expect(await countRemindedLines()).toBe(3);
});
