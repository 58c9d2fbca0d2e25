// Concurrent document writes share statements, and must behave as if each were sent alone and in order.
import { expect, test } from "vitest";
import { AgentmaticError, MemorySaver, type Saver } from "../../../../../src/mod.ts";
import type { DocumentPut } from "../../../../../src/run/store/document-store-interface.ts";
import { bytes } from "../../../../../src/testing/conformance/fixtures.ts";
import { replayable } from "../../../../support/seed.ts";
import { PostgresFixture } from "../fixture.ts";
import { TrafficMeter } from "../traffic-meter.ts";

const outcomeOf = (write: Promise<void>) =>
  write.then(
    () => "ok",
    (thrown) => AgentmaticError.from(thrown).code,
  );
const create = (key: string, fields: Partial<DocumentPut> = {}): DocumentPut => ({
  key,
  version: "v1",
  expected: null,
  value: bytes(key),
  ...fields,
});
const keys = Array.from({ length: 50 }, (_, index) => `timer/${index}`);

test.each([false, true])("random writes have the outcomes of the memory saver, with pooler: %s", (pooler) =>
  replayable(async (random) => {
    await using fixture = await PostgresFixture.open();
    const [saver, oracle] = [await fixture.saver({ pooler }), new MemorySaver()];
    const pick = (prefix: string, count: number) => `${prefix}${Math.floor(random() * count)}`;
    const writes = Array.from({ length: 600 }, () => {
      const [key, version, expected, kind] = [pick('timer/"\\', 30), pick("v", 3), pick("v", 3), random()];
      const put = {
        key,
        version,
        expected: kind < 0.6 ? null : expected,
        value: bytes(version.repeat(Number(version[1]))),
      };
      return (store: Saver) => (kind < 0.3 ? store.deleteDocument(key, expected) : store.putDocument(put));
    });
    const expected = [];
    for (const write of writes) expected.push(await outcomeOf(write(oracle)));

    expect(await Promise.all(writes.map((write) => outcomeOf(write(saver))))).toEqual(expected);
    const list = async (store: Saver) =>
      (await store.listDocuments({ prefix: "timer/", limit: 100 })).map(({ key, version, value }) => [
        key,
        version,
        [...value],
      ]);
    expect(await list(saver)).toEqual(await list(oracle));
  }),
);

test("fifty concurrent writes take one round trip", async () => {
  await using fixture = await PostgresFixture.open();
  await using meter = await TrafficMeter.at(fixture.url);
  const saver = await fixture.saver({ url: meter.url });
  await Promise.all(keys.map((key) => saver.putDocument(create(key))));
  meter.roundTrips = 0;
  await Promise.all(keys.map((key) => saver.deleteDocument(key, "v1")));
  expect(meter.roundTrips).toBe(1);
});

test("of the processes that race for the same documents in opposite orders, one wins each", async () => {
  await using fixture = await PostgresFixture.open();
  const savers = [await fixture.saver(), await fixture.saver(), await fixture.saver()];
  for (let round = 0; round < 5; round++) {
    const stored = await savers[0]!.listDocuments({ prefix: "timer/", limit: 100 });
    const versionOf = (wanted: string) => stored.find(({ key }) => key === wanted)?.version ?? null;
    const writes = savers.flatMap((saver, index) =>
      (index % 2 === 0 ? keys : keys.toReversed()).map((key) =>
        outcomeOf(saver.putDocument(create(key, { version: `${round}.${index}`, expected: versionOf(key) }))),
      ),
    );
    expect((await Promise.all(writes)).sort()).toEqual([...Array(100).fill("Conflict"), ...Array(50).fill("ok")]);
  }
});

test("a write that the server rejects fails alone", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  await fixture.query("ALTER TABLE $.documents ADD CHECK (key <> 'timer/7')");
  const outcomes = await Promise.all(keys.map((key) => outcomeOf(saver.putDocument(create(key)))));
  expect(keys.filter((_, index) => outcomes[index] !== "ok")).toEqual(["timer/7"]);
});

test("a batch sets the search columns of the writes that have them, and keeps those of the others", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  const [a, b, c] = ["timer/a", "timer/b", "timer/c"] as const;
  await Promise.all([a, b, c].map((key) => saver.putDocument(create(key, { embedding: [1, 2] }))));
  const next = { version: "v2", expected: "v1" };
  const puts = [create(a, next), create(b, { ...next, embedding: [3, 4] }), create(c, { ...next, embedding: null })];
  await Promise.all(puts.map((put) => saver.putDocument(put)));

  const rows = await fixture.query(
    "SELECT document_version AS version, embedding::text FROM $.documents WHERE key LIKE 'timer/%' ORDER BY key",
  );
  expect([...rows]).toEqual(["{1,2}", "{3,4}", null].map((embedding) => ({ version: "v2", embedding })));
});
