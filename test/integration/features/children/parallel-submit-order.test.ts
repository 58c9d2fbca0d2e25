import { expect, test } from "vitest";
import { z } from "zod";
import { workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { createDeployment } from "../job-apps.ts";

test.each([
  ["a large input, which is stored apart", { text: "x".repeat(200_000), checkMs: 0 }],
  ["a slow schema", { text: "", checkMs: 50 }],
])("parallel ctx.submit calls keep their order if the first has %s", async (_, first) => {
  const { ports, start } = createDeployment();
  const order: number[] = [];
  const input = z
    .object({ n: z.number(), text: z.string(), checkMs: z.number() })
    .refine(async ({ checkMs }) => checkMs === 0 || (await sleep(ports.timers, checkMs).then(() => true)));
  const index = workflow({ name: "index", input, key: () => "page" }, ({ n }, ctx) =>
    ctx.task("index", () => order.push(n)),
  );
  const edit = workflow("edit", (_: string, ctx) =>
    Promise.all(
      [first, { text: "", checkMs: 0 }, { text: "", checkMs: 0 }].map((each, n) =>
        ctx.submit(index, { n, ...each }, { id: `${n}` }),
      ),
    ),
  );
  const app = await start({ index, edit });
  await ports.settle(app.graphs.edit.submit("").then((run) => run.result()));
  await ports.advance(5_000);
  expect(order).toEqual([0, 1, 2]);
});
