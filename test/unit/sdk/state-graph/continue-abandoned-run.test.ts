import { expect, test } from "vitest";
import { entrypoint, MemorySaver } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { endState } from "../../../../src/testing/conformance/fixtures.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";

test.each(["failed", "cancelled"] as const)(
  "a run that was marked %s after a crash keeps its children and context",
  async (status) => {
    const checkpointer = new MemorySaver();
    let charges = 0;
    const charge = entrypoint("abandoned-charge", () => ++charges);
    const startProcess = (seed: number) => {
      const ports = virtualPorts({ seed });
      const order = entrypoint({ name: "abandoned-order", checkpointer, ports }, async (_: number, ctx) => {
        const receipt = await ctx.runChild(charge, 1);
        await sleep(ports.timers, 60_000);
        return { receipt, context: ctx.context };
      });
      return { ports, order };
    };
    const before = startProcess(1);
    void before.order.invoke(1, { threadId: "t", runId: "r", context: { shop: "a" } });
    // The process stops for good, because nothing advances its clock any further.
    await before.ports.settle(sleep(before.ports.timers, 10_000));
    expect(charges).toBe(1);
    await checkpointer.updateRun("r", endState((await checkpointer.getRun("r"))!, status));

    const { ports, order } = startProcess(2);
    expect(await ports.settle(order.invoke(null, { threadId: "t" }))).toEqual({ receipt: 1, context: { shop: "a" } });
  },
);
