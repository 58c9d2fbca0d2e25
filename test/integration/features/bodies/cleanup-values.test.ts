/** A workflow's cleanup handler runs again after a crash, so it gets the time and random values of a body. */
import { expect, test } from "vitest";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { startLoopbackService } from "../../../support/network/loopback-service.ts";

const read = () => [Date.now(), Math.random(), crypto.randomUUID()];
const fail = () => Promise.reject(new Error("a bug"));

test("a handler that another process finishes reads the same values, which differ from the body's", async () => {
  const [saver, ports] = [new MemorySaver(), virtualPorts()];
  const seen: unknown[][] = [];
  let inBody: unknown[] = [];
  const flow = workflow(
    {
      name: "flow",
      async cleanup(_input, _info, ctx) {
        const values = [read(), await ctx.task("release", () => true).then(read)];
        await sleep(ports.timers, 10);
        seen.push([...values, read()].flat());
        await ctx.task("refund", () => seen.length > 1 || new Promise(() => undefined));
      },
    },
    () => {
      inBody = read();
      return fail();
    },
  );
  const first = await inApp({ flow }, saver, ports);
  await ports.settle(first.graphs.flow.submit({}, { runId: "r" }));
  await ports.advance(1_000);
  await ports.settle(first.close({ drainMs: 0 }));
  const second = await inApp({ flow }, saver, ports);
  await expect(ports.settle(second.graphs.flow.run("r").result())).rejects.toThrow("a bug");

  expect(seen).toEqual([seen[0], seen[0]]);
  expect(seen[0]).not.toContain(inBody[2]);
});

test("neither a request nor a submission halts a handler", async () => {
  using service = await startLoopbackService();
  const done: string[] = [];
  const notify = workflow("notify", () => "sent");
  const flow = workflow(
    {
      name: "flow",
      async cleanup(_input, _info, ctx) {
        await (await fetch(`${service.url}/alert`)).text();
        done.push(await (await app.graphs.notify.submit({})).result());
        await ctx.task("refund", () => void done.push("refunded"));
      },
    },
    fail,
  );
  const app = await inApp({ flow, notify });
  await expect(app.graphs.flow.invoke({}, { threadId: "t" })).rejects.toThrow("a bug");
  expect(done).toEqual(["sent", "refunded"]);
});
