// @isolate the registry holds every graph that the process has compiled
/** A child that no parent has passed in this process is found by its name, as after a restart. */
import process from "node:process";
import { afterEach, expect, test, vi } from "vitest";
import { entrypoint, MemorySaver } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";

afterEach(() => void vi.restoreAllMocks());

test.each([true, false])("each parent of a factory recovers its own child (child first: %s)", async (isChildFirst) => {
  const emitWarning = vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  const savers = { a: new MemorySaver(), b: new MemorySaver(), c: new MemorySaver() };
  const bills: string[] = [];
  const createShops = (ports: ReturnType<typeof virtualPorts>) =>
    Object.entries(savers).map(([shop, checkpointer]) => {
      const createBill = () =>
        entrypoint(`bill-${isChildFirst}`, async (n: number, ctx) => {
          await ctx.sleep(3_600_000);
          bills.push(`${n} billed by ${shop}`);
        });
      const early = isChildFirst && createBill();
      const options = { name: `order-${isChildFirst}`, checkpointer, ports };
      const order = entrypoint(options, (n: number, ctx) => ctx.runChild(bill, n));
      const bill = early || createBill();
      return order;
    });
  // The first process stops for good, because nothing advances its clock any further.
  const before = virtualPorts();
  await before.settle(
    Promise.all(createShops(before).map((order, n) => order.invoke(n, { threadId: "t", onWait: "return" }))),
  );
  const after = virtualPorts();
  const shops = createShops(after);
  await after.settle(Promise.all(shops.map((order) => order.startTimers())));
  await after.settle(sleep(after.timers, 7_200_000));
  await after.settle(Promise.all(shops.map((order) => order.stopTimers())));
  expect(bills.sort()).toEqual(["0 billed by a", "1 billed by b", "2 billed by c"]);
  expect(emitWarning).toHaveBeenCalledWith(expect.stringContaining("several graphs are named"), expect.anything());
});

test("a call by name gets the latest graph", async () => {
  vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  const [first] = ["old", "new"].map((text) => ({
    child: entrypoint("kid", () => text),
    parent: entrypoint({ name: "caller", checkpointer: new MemorySaver() }, (_: number, ctx) => ctx.runChild("kid", 1)),
  }));
  expect(await first!.parent.invoke(1, { threadId: "t" })).toBe("new");
});

test("parents share a child that was compiled once, and a single parent gets the latest one", async () => {
  const emitWarning = vi.spyOn(process, "emitWarning");
  const createParent = (name: string) =>
    entrypoint({ name, checkpointer: new MemorySaver() }, (_: number, ctx) => ctx.runChild("shared", 1));
  entrypoint("shared", () => "first");
  const [twin, , single] = ["twin", "twin", "single"].map(createParent);
  expect(await twin!.invoke(1, { threadId: "t" })).toBe("first");
  entrypoint("shared", () => "second");
  expect(await single!.invoke(1, { threadId: "t" })).toBe("second");
  expect(emitWarning).not.toHaveBeenCalled();
});
