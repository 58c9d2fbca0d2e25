/** A line with more holders than fit in its head. Never regenerate the fixture. */

import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { AgentmaticError, MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { DocumentStore } from "../../../../src/run/store/document-store-interface.ts";
import { Line } from "../../../../src/storage/waits/lines/line.ts";
import {
  encodeEntry,
  encodeHead,
  type LineEntry,
  readHolders,
} from "../../../../src/storage/waits/lines/line-documents.ts";
import { listPageKeys } from "../../../../src/storage/waits/lines/write-head.ts";
import { generator, pickSeeds } from "../../../support/seed.ts";

const openLine = (saver: DocumentStore) =>
  new Line("l", { saver, ports: systemPorts, inspect: async () => "paused", resume: async () => "live" });
const runIds = (count: number, from = 0) =>
  Array.from({ length: count }, (_, index) => `run-${String(from + index).padStart(32, "0")}`);
const arrivalOf = (id: string, limit: number): LineEntry => ({
  key: `inline/l/2/${id}`,
  id,
  limit,
  position: 0,
});

/** Passes each call to `around`, which makes it by calling `call`. */
function intercept(
  store: MemorySaver,
  around: (call: () => Promise<unknown>, name: string, args: unknown[]) => unknown,
) {
  return new Proxy(store, {
    get(target, name: string) {
      const member = Reflect.get(target, name);
      if (typeof member !== "function") return member;
      return (...args: unknown[]) => around(() => member.apply(target, args), name, args);
    },
  });
}

test.each([200, 2_000, 5_000])("a hand-over writes a few kilobytes at a limit of %i", async (limit) => {
  const [store, random] = [new MemorySaver(), generator(limit)];
  let bytes = 0;
  const line = openLine(
    intercept(store, (call, name, [put]) => {
      if (name === "putDocument") bytes += (put as { value: Uint8Array }).value.length;
      return call();
    }),
  );
  const holders = runIds(limit);
  await Promise.all(holders.map((id) => line.advance({ arrival: arrivalOf(id, limit) })));
  bytes = 0;
  const newcomers = runIds(400, limit);
  for (const id of newcomers) {
    const [released] = holders.splice(Math.floor(random() * limit), 1);
    await line.advance({ released: released!, arrival: arrivalOf(id, limit) });
    holders.push(id);
  }
  expect(bytes / newcomers.length).toBeLessThan(6_000);
  expect(await readHolders(store, "l")).toEqual(holders);
  await Promise.all(holders.map((released) => line.advance({ released })));
  expect([await readHolders(store, "l"), await listPageKeys(store, "l")]).toEqual([[], []]);
});

test.each(pickSeeds(3, 50))("processes that race and fail lose no holder and leave no page (seed %i)", async (seed) => {
  const [store, random, limit] = [new MemorySaver(), generator(seed), 300];
  const unreliable = intercept(store, async (call) => {
    const stumble = async () => {
      while (random() < 0.8) await undefined;
      if (random() < 0.02) throw new AgentmaticError("Unavailable", "planned");
    };
    await stumble();
    const result = await call();
    await stumble();
    return result;
  });
  const holders = runIds(limit - 4);
  const first = openLine(store);
  await Promise.all(holders.map((id) => first.advance({ arrival: arrivalOf(id, limit) })));
  const work = async (newcomers: readonly string[]) => {
    let line = openLine(unreliable);
    for (const id of newcomers) {
      const [released] = holders.splice(Math.floor(random() * holders.length), 1);
      const request = { released: released!, arrival: arrivalOf(id, limit), deletesUnusedPages: random() < 0.2 };
      // A failure stands for a crash, after which another process repeats the request.
      while (!(await line.advance(request).catch(() => undefined))) line = openLine(unreliable);
      holders.push(id);
    }
  };
  await Promise.all([1, 2, 3, 4].map((process) => work(runIds(100, process * 1_000))));
  expect((await readHolders(store, "l")).toSorted()).toEqual(holders.toSorted());
  await Promise.all(holders.map((released) => first.advance({ released })));
  await openLine(store).advance({ deletesUnusedPages: true });
  expect(await listPageKeys(store, "l")).toEqual([]);
});

test("a lent permit passes to a child that another process has put in line", async () => {
  const store = new MemorySaver();
  const [first, second] = [openLine(store), openLine(store)];
  const childOf = (id: string): LineEntry => ({ ...arrivalOf(id, 1), key: `inline/l/0p/${id}`, ancestors: ["parent"] });
  await first.advance({ arrival: arrivalOf("parent", 1) });
  await second.advance({ arrival: childOf("a") });
  await store.putDocument(encodeEntry(childOf("b")));
  await second.advance({ arrival: childOf("b") });
  await first.advance({ released: "a" });
  expect(await readHolders(store, "l")).toEqual(["parent", "b"]);
});

test("a head with all of its holders gets pages at its next hand-over", async () => {
  const [store, holders] = [new MemorySaver(), runIds(500)];
  await store.putDocument(encodeHead("l", { limit: 500, holders }, null, systemPorts.ids));
  await openLine(store).advance({ released: holders[0]! });
  expect(await readHolders(store, "l")).toEqual(holders.slice(1));
  expect(await listPageKeys(store, "l")).toHaveLength(7);
});

test("reads a stored head with pages, and goes on if a failover has lost one", async () => {
  const store = new MemorySaver();
  const fixture = readFileSync(new URL("../../../fixtures/documents/waits/line-pages.json", import.meta.url), "utf8");
  for (const { value, ...document } of JSON.parse(fixture))
    await store.putDocument({ ...document, expected: null, value: new TextEncoder().encode(JSON.stringify(value)) });
  expect(await readHolders(store, "l")).toEqual(["a", "b", "c", "d"]);
  await store.deleteDocument("linepage/l/0a1b2c3d4e5f", "1");
  await openLine(store).advance({ released: "d" });
  expect(await readHolders(store, "l")).toEqual(["c"]);
});
