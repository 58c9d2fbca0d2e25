import { expect, test } from "vitest";
import { StoreLocator } from "../../../../src/run/residency/store-locator.ts";

test("concurrent lookups share one store query, and a failure is not cached", async () => {
  let queries = 0;
  const stores = new StoreLocator({
    async identity() {
      if (++queries === 1) throw new Error("away");
      return { id: "store", region: "eu-west-1" };
    },
  });
  const all = () => Promise.allSettled(["a", "b", "c"].map((id) => stores.locate(id)));
  expect((await all()).map(({ status }) => status)).toEqual(["rejected", "rejected", "rejected"]);
  expect(await all()).toEqual(new Array(3).fill({ status: "fulfilled", value: { id: "store", region: "eu-west-1" } }));
  expect(queries).toBe(2);
});

test("concurrent lookups in an unknown zone each get an error with their own ID", async () => {
  const stores = new StoreLocator({
    zones: new Map([["eu", {}]]),
    identity: (id) => Promise.reject(new Error(`no store for ${id}`)),
  });
  const ids = ["us::a", "us::b"];
  const messages = await Promise.all(ids.map((id) => stores.locate(id).catch((error: Error) => error.message)));
  expect(messages).toEqual(ids.map((id) => `no store for ${id}`));
});
