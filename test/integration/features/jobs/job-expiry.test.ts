/** Retention counts from the end of a job, also if that end writes no checkpoint. */

import { expect, it } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { RunExpiry, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const ttlMs = 60_000;

it.each([
  ["run", RunExpiry],
  ["thread", ThreadExpiry],
] as const)("%s expiry keeps a job that has failed after a long task for the whole TTL", async (_name, Expiry) => {
  const { start, ports, openStore } = createDeployment();
  const job = workflow("job", (isSlow: boolean, ctx) =>
    ctx.task("work", async () => {
      if (!isSlow) return;
      await sleep(ports.timers, 2 * ttlMs);
      throw new Error("planned");
    }),
  );
  const app = await start({ job });
  const { id } = await app.graphs.job.submit(true, { threadId: "t" });
  // Run expiry spares a thread's newest run.
  if (Expiry === RunExpiry) await app.graphs.job.submit(false, { threadId: "t" });
  const expiry = new Expiry(openStore(), { ttlMs, ports });

  await ports.advance(2.5 * ttlMs);
  await expiry.sweep();
  expect((await app.runs.get(id)).status).toBe("failed");

  await ports.advance(ttlMs);
  await expiry.sweep();
  await expect(app.runs.get(id)).rejects.toEqual(errorWith("NotFound"));
});
