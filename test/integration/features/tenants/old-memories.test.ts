/** Before release 0.7, what a user's run remembered was shared with the tenant by default. */
import { expect, test } from "vitest";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { encodeItemRecord, itemKey } from "../../../../src/storage/long-term-store/item-record.ts";
import type { LongTermStore } from "../../../../src/storage/long-term-store/long-term-store.ts";
import { inApp } from "../../../support/in-app.ts";

const namespace = ["facts"];
const reads: Record<string, (store: LongTermStore) => Promise<readonly unknown[]>> = {
  get: async (store) => [await store.get(namespace, "ada")].filter(Boolean),
  search: (store) => store.search(namespace, { filter: { of: "ada" } }),
  listNamespaces: (store) => store.listNamespaces({ prefix: namespace }),
};

/** Returns the result of `read` in a user's run, or the field that its error names. */
async function readAs(
  user: string,
  read: (store: LongTermStore) => Promise<readonly unknown[]>,
  writer: object,
  options = {},
) {
  const saver = new MemorySaver();
  const item = { namespace, key: "ada", value: { of: "ada" }, createdAtMs: 1, updatedAtMs: 1 };
  const value = encodeItemRecord({ item, ...writer });
  await saver.putDocument({ key: itemKey("", "", namespace, "ada"), version: "1", expected: null, value });
  const notes = workflow({ name: "notes", ...options }, (_: number, ctx) =>
    ctx.task("read", () =>
      read(ctx.store).then(
        ({ length }) => length,
        ({ details }) => details.field,
      ),
    ),
  );
  return await (await inApp({ notes }, saver)).graphs.notes.invoke(0, { threadId: user, user });
}

test.each(Object.entries(reads))(
  "%s shows another user's old item only if the graph shares memories",
  async (_name, read) => {
    const ada = { user: "ada" };
    expect(await readAs("bob", read, ada)).toBe("memoryScope");
    expect(await readAs("bob", read, ada, { memoryScope: "user" })).toBe(0);
    expect(await readAs("bob", read, ada, { memoryScope: "tenant" })).toBe(1);
    expect(await readAs("ada", read, ada)).toBe(1);
    for (const writer of [{}, { caller: "importer" }, { ...ada, memoryScope: "tenant" }])
      expect(await readAs("bob", read, writer)).toBe(1);
  },
);

test("a search that no such item matches is not refused", async () => {
  expect(await readAs("bob", (store) => store.search([], { filter: { of: "bob" } }), { user: "ada" })).toBe(0);
});

test("an item that a person shares through the runs API stays shared", async () => {
  const { runs } = await inApp({ notes: workflow("notes", () => 1) });
  await runs.putItem({ namespace, key: "hours", value: { open: 9 }, context: { user: "ada" } });
  expect(await runs.getItem({ namespace, key: "hours", user: "bob" })).toMatchObject({ value: { open: 9 } });
});
