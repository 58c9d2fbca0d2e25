/** What keys cost the store in a burst, in a backlog, and once they have finished. */

import { expect, test, vi } from "vitest";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import { workflow } from "../../../src/mod.ts";
import { encodeHead } from "../../../src/storage/waits/lines/line-documents.ts";
import { MemoryBucket } from "../../support/s3-memory-bucket.ts";
import { createDeployment } from "./job-apps.ts";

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
