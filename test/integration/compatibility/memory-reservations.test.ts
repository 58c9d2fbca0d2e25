// @isolate loads another release of the package
/** A process of release 0.3 uses long-term memory while a newer worker has reserved an item, and its write is on its way. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { entrypoint, MemorySaver } from "../../../src/mod.ts";
import { longTermStore } from "../../../src/storage/savers.ts";
import { checkoutRelease } from "../../support/releases.ts";
import { loadPublicApi } from "./checkout.ts";

const released = await loadPublicApi(checkoutRelease("0.3.0"), [".", "./savers"]);
const address = [["notes"], "k"] as const;
const tenant = "acme";
const index = { dims: 2, embed: async (texts: readonly string[]) => texts.map((text) => [1, text.length]) };

/** Starts Mia's write, which stalls after its reservation until `finishWrite` is called. */
async function reserve(saver: MemorySaver) {
  const [stalled, resumed, ended] = [
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
  ];
  const put = saver.putDocument.bind(saver);
  vi.spyOn(saver, "putDocument").mockImplementation(async (write) => {
    if (new TextDecoder().decode(write.value).includes('"tea"')) {
      stalled.resolve();
      await resumed.promise;
    }
    await put(write);
  });
  const graph = entrypoint({ name: "remember", checkpointer: saver }, (_: unknown, { store }) =>
    store.put(...address, { likes: "tea" }).finally(ended.resolve),
  );
  const run = graph.invoke({}, { threadId: "acme/mia", tenant, user: "mia" }).catch(() => {});
  await stalled.promise;
  expect(await readStoredItems(saver)).toContain("isReserved");
  const finishWrite = async () => {
    resumed.resolve();
    await Promise.all([run, ended.promise]);
  };
  onTestFinished(finishWrite);
  return finishWrite;
}

async function readStoredItems(saver: MemorySaver): Promise<string> {
  const documents = await saver.listDocuments({ prefix: "item/", limit: 9 });
  return documents.map(({ value }) => new TextDecoder().decode(value)).join();
}

describe.each(["new", "existing"])("while the %s item is reserved, release 0.3", (item) => {
  async function setUp() {
    const saver = new MemorySaver();
    const memories = released.longTermStore(saver, { tenant, index });
    if (item === "existing") await memories.put(...address, { likes: "coffee" });
    return { saver, memories };
  }

  test("reads, lists and searches as before", async () => {
    const { saver, memories } = await setUp();
    const read = () =>
      Promise.all([
        memories.get(...address),
        memories.listNamespaces(),
        memories.search([]),
        memories.search(["notes"], { query: "drink" }),
      ]);
    const before = await read();
    await reserve(saver);
    expect(await read()).toEqual(before);
  });

  test.each(["put", "delete"] as const)("can %s it without losing the later write", async (method) => {
    const { saver, memories } = await setUp();
    const finishWrite = await reserve(saver);
    await memories[method](...address, { likes: "milk" });
    const found = await longTermStore(saver, { tenant }).get(...address);
    expect(found?.value.likes).toBe(method === "put" ? "milk" : undefined);
    await finishWrite();
    expect(await memories.get(...address)).toMatchObject({ value: { likes: "tea" } });
  });

  test("erases the tenant, including the write on its way", async () => {
    const { saver } = await setUp();
    const finishWrite = await reserve(saver);
    await released.erase(saver, { tenant }, { cancel: true });
    await finishWrite();
    expect(await readStoredItems(saver)).toBe("");
  });

  // A reservation names no user and 0.3 revokes none, so the write arrives, as one from a 0.3 worker would.
  test("erases only the writer's data, and the late write when the erasure is repeated", async () => {
    const { saver, memories } = await setUp();
    const before = await memories.search([]);
    const finishWrite = await reserve(saver);
    const eraseMia = () => released.erase(saver, { tenant, user: "mia" }, { cancel: true });
    await eraseMia();
    expect(await memories.search([])).toEqual(before);
    await finishWrite();
    await eraseMia();
    expect(await readStoredItems(saver)).toBe("");
  });

  test("erases another user without losing the write", async () => {
    const { saver, memories } = await setUp();
    const finishWrite = await reserve(saver);
    await released.erase(saver, { tenant, user: "bob" });
    await finishWrite();
    expect(await memories.get(...address)).toMatchObject({ value: { likes: "tea" } });
  });
});
