/** A child that no parent has passed in this process is found by its name, as after a restart. */
import process from "node:process";
import { afterEach, expect, test, vi } from "vitest";
import { entrypoint, MemorySaver } from "../../../../src/mod.ts";

afterEach(() => void vi.restoreAllMocks());

function createShop(prefix: string, shop: string, isChildFirst: boolean) {
  const createBill = () => entrypoint(`${prefix}-bill`, () => shop);
  const early = isChildFirst && createBill();
  const options = { name: `${prefix}-order`, checkpointer: new MemorySaver() };
  const order = entrypoint(options, (_: number, ctx) => ctx.runChild(`${prefix}-bill`, 1));
  return { order, bill: early || createBill() };
}

test.each([true, false])("each parent of a factory gets its own child (child first: %s)", async (isChildFirst) => {
  const emitWarning = vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  const shops = ["a", "b", "c"].map((shop) => createShop(String(isChildFirst), shop, isChildFirst));
  expect(await Promise.all(shops.map(({ order }) => order.invoke(1, { threadId: "t" })))).toEqual(["a", "b", "c"]);
  expect(emitWarning).toHaveBeenCalledWith(expect.stringContaining("several graphs are named"), expect.anything());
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
