/** Conformance cases for channel values: versioned reads, exact bytes and size limits. */
import { encodeValue, maxEncodedValueBytes } from "../../../storage/checkpoint/codec/state-codec.ts";
import { assertOk, check, equal } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import {
  admitAndClaim,
  advanceHead,
  bytes,
  commitStep,
  finishOf,
  nextCommit,
  requireRun,
  taskWrites,
  text,
} from "../fixtures.ts";

const mebibyte = 1024 * 1024;

const readsChannelsByVersion: ConformanceCase = {
  description: "reads every channel at its version when a checkpoint writes only one",
  name: "a checkpoint that writes one channel of three reads back all three, each at its version",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const values = { a: bytes("a1"), b: bytes("b1"), c: bytes("c1") };
    await commitStep(saver, held, { checkpointId: "one", values });
    await commitStep(saver, held, { checkpointId: "two", values: { b: bytes("b2") } });
    await commitStep(saver, held, { ns: "sub", checkpointId: "s", values: { a: bytes("sub a"), b: bytes("sub b") } });
    await commitStep(saver, held, { checkpointId: "three", values: {} });
    await commitStep(saver, held, { checkpointId: "four", values: { c: bytes("c5"), d: bytes("d5") } });
    const other = await open();
    const read = async (id?: string, ns = "") => {
      const found = await other.get(held.threadId, ns, id);
      return Object.fromEntries(
        Object.entries(found?.checkpoint.values ?? {}).map(([key, value]) => [key, text(value)]),
      );
    };
    equal(await read("one"), { a: "a1", b: "b1", c: "c1" }, "first checkpoint");
    equal(await read("two"), { a: "a1", b: "b2", c: "c1" }, "second");
    equal(await read("three"), { a: "a1", b: "b2", c: "c1" }, "third, which wrote nothing");
    equal(await read(), { a: "a1", b: "b2", c: "c5", d: "d5" }, "current");
    equal(await read(undefined, "sub"), { a: "sub a", b: "sub b" }, "subgraph's");
    equal((await other.get(held.threadId, ""))?.checkpoint.versions, { a: 1, b: 2, c: 5, d: 5 }, "versions");
    const listed = await other.list({ threadId: held.threadId, limit: 10 });
    const names = listed.map(({ checkpoint }) => Object.keys(checkpoint.values).sort().join(""));
    equal(names, ["abcd", "abc", "abc", "abc"], "channels of listed checkpoints");
    equal(text(listed[1]?.checkpoint.values.b), "b2", "value in a listed checkpoint");
  },
};

const forkReadsOwnValues: ConformanceCase = {
  description: "a fork reads the values of its own branch and omits removed channels",
  name: "a fork from an older checkpoint reads the values of its own line, and a dropped channel is gone",
  rules: ["P8"],
  async run({ open }) {
    const saver = await open();
    const first = await admitAndClaim(saver);
    const { threadId } = first;
    await commitStep(saver, first, { checkpointId: "one", values: { a: bytes("a1"), b: bytes("b1") } });
    const versionsAtOne = first.versions;
    await commitStep(saver, first, { checkpointId: "two", values: { a: bytes("a2"), b: bytes("b2") } });
    await commitStep(saver, first, { values: {}, finish: finishOf(first) });
    const fork = await admitAndClaim(saver, { threadId, fromCheckpointId: "one" });
    fork.versions = { a: versionsAtOne.a!, b: versionsAtOne.b! };
    await commitStep(saver, fork, { checkpointId: "fork", parentId: "one", values: { b: bytes("b4") } });
    const read = await (await open()).get(threadId, "");
    equal([text(read?.checkpoint.values.a), text(read?.checkpoint.values.b)], ["a1", "b4"], "values of the fork");
    fork.versions = { b: fork.versions.b! };
    await commitStep(saver, fork, { values: {} });
    const dropped = await saver.get(threadId, "");
    equal(Object.keys(dropped?.checkpoint.values ?? {}), ["b"], "channels after one was dropped");
    equal(text((await saver.get(threadId, "", "two"))?.checkpoint.values.a), "a2", "value in the original branch");
  },
};

const bytesRoundTrip: ConformanceCase = {
  description: "round-trips empty, zero-filled and non-UTF-8 bytes, and NUL in text",
  name: "bytes come back as they went in: none, zeros, no UTF-8, every byte, U+0000 in text",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const every = Uint8Array.from({ length: 256 }, (_, index) => index);
    const samples: [string, Uint8Array][] = [
      ["empty", new Uint8Array()],
      ["zero", new Uint8Array([0])],
      ["zeros and text", new TextEncoder().encode("a\u0000b\u0000")],
      ["no UTF-8", new Uint8Array([0xff, 0xfe, 0xc0, 0x80])],
      ["every byte", every],
      ["a view", every.subarray(100, 110)],
      ["escapes", new TextEncoder().encode("\\x00 \\\\ ' \" $1 \n\r\t {} \u001a")],
      ["codec", encodeValue({ text: "a\u0000b", at: new Date(0) })],
    ];
    const commit = nextCommit(held, { values: Object.fromEntries(samples) });
    const body = every.subarray(0, 200);
    const sent = { ...commit, checkpoint: { ...commit.checkpoint!, body } };
    assertOk(await saver.commit([sent]));
    advanceHead(held, sent);
    const writes = samples.map(([name, data], index) => taskWrites(held, `task ${index}`, { data, path: name }));
    assertOk(await saver.putWrites([{ fence: held.fence, writes }]));
    const read = await (await open()).get(held.threadId, "");
    for (const [name, value] of samples) {
      equal(read?.checkpoint.values[name], value, `channel of ${name}`);
      equal(read?.writes.find((write) => write.path === name)?.data, value, `write of ${name}`);
    }
    equal(read?.checkpoint.body, body, "body");
  },
};

const namesDoNotCollide: ConformanceCase = {
  description: "keeps channels, tasks, namespaces and checkpoints with unusual names distinct",
  name: "channels, tasks, namespaces and checkpoints of any name stay apart",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const names = ["a", "A", "", " ", "a.b", "a/b", "a:b", "a|b", "a\nb", "'", "%", "_", "é", "e\u0301", "\u{1f600}"];
    names.push("constructor", "toString", "__proto__", "1", "0", "null");
    const values = Object.fromEntries(names.map((name, index) => [name, bytes(`value ${index}`)]));
    await commitStep(saver, held, { values });
    const writes = names.map((name, index) => taskWrites(held, name, { path: String(index).padStart(3, "0") }));
    assertOk(await saver.putWrites([{ fence: held.fence, writes }]));
    const other = await open();
    const read = await other.get(held.threadId, "");
    const byName = new Map(Object.entries(read?.checkpoint.values ?? {}));
    for (const [index, name] of names.entries()) equal(text(byName.get(name)), `value ${index}`, `channel "${name}"`);
    equal(byName.size, names.length, "channels");
    equal(read?.writes, writes, "writes");
    for (const name of names) await commitStep(saver, held, { ns: `sub ${name}`, checkpointId: `c ${name}` });
    for (const name of names) {
      const found = await other.list({ threadId: held.threadId, ns: `sub ${name}`, limit: 10 });
      equal(
        found.map(({ checkpoint }) => checkpoint.checkpointId),
        [`c ${name}`],
        `namespace "sub ${name}"`,
      );
    }
  },
};

const largeValuesRoundTrip: ConformanceCase = {
  description: "round-trips values, bodies and writes of 1 MiB",
  name: "values, bodies and writes of a mebibyte come back",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver, { input: noise(1) });
    const commit = nextCommit(held, { values: { a: noise(2), b: noise(3) } });
    const sent = { ...commit, checkpoint: { ...commit.checkpoint!, body: noise(4) } };
    assertOk(await saver.commit([sent]));
    advanceHead(held, sent);
    const write = taskWrites(held, "t", { data: noise(5) });
    assertOk(await saver.putWrites([{ fence: held.fence, writes: [write] }]));
    const other = await open();
    const read = await other.get(held.threadId, "");
    equal([read?.checkpoint.values.a, read?.checkpoint.values.b], [noise(2), noise(3)], "values");
    equal([read?.checkpoint.body, read?.writes[0]?.data], [noise(4), noise(5)], "body and write");
    equal((await requireRun(other, held.runId)).spec.input, noise(1), "input");
  },
};

/** Returns 1 MiB of deterministic, incompressible bytes from a Lehmer generator. */
function noise(seed: number): Uint8Array {
  const data = new Uint8Array(mebibyte);
  let state = seed;
  for (let index = 0; index < data.length; index++) {
    state = (state * 48271) % 2147483647;
    data[index] = state & 255;
  }
  return data;
}

const manyChannels: ConformanceCase = {
  description: "reads a checkpoint with hundreds of channels written over many commits",
  name: "a checkpoint of several hundred channels over many commits",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const names = Array.from({ length: 300 }, (_, index) => `channel-${index}`);
    await commitStep(saver, held, { values: Object.fromEntries(names.map((name) => [name, bytes(`${name} at 1`)])) });
    for (let step = 2; step < 12; step++) {
      const some = names.filter((_, index) => index % step === 0);
      await commitStep(saver, held, {
        values: Object.fromEntries(some.map((name) => [name, bytes(`${name} at ${step}`)])),
      });
    }
    const read = await (await open()).get(held.threadId, "");
    for (const name of names) {
      equal(text(read?.checkpoint.values[name]), `${name} at ${held.versions[name]}`, "value");
    }
  },
};

const copiesCallerBuffers: ConformanceCase = {
  description: "mutating a written or returned buffer does not change the store",
  name: "what a caller does to its bytes afterwards, or to those it read, changes nothing in the store",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const input = bytes("input");
    const held = await admitAndClaim(saver, { input });
    const value = bytes("value");
    const commit = await commitStep(saver, held, { values: { a: value } });
    const write = taskWrites(held, "t");
    assertOk(await saver.putWrites([{ fence: held.fence, writes: [write] }]));
    for (const data of [input, value, commit.checkpoint!.body, write.data]) data.fill(0);
    for (let count = 0; count < 2; count++) {
      const read = await saver.get(held.threadId, "");
      check(read !== undefined, "the checkpoint");
      const record = await requireRun(saver, held.runId);
      const all = [record.spec.input, read.checkpoint.values.a!, read.checkpoint.body, read.writes[0]!.data];
      equal(all.map(text), ["input", "value", "body 1", "writes of t"], "stored bytes");
      for (const data of all) data.fill(0);
    }
  },
};

const rejectsOversizedCommits: ConformanceCase = {
  description: "rejects an oversized value or commit with its channel, size and limit, and stores nothing",
  name: "a value or a commit that is too big is refused with its channel, its bytes and the bound, and leaves nothing",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const held = await admitAndClaim(saver);
    const huge = new Uint8Array(maxEncodedValueBytes + mebibyte);
    for (let at = 0; at < huge.length; at += mebibyte) huge.set(noise(at + 1), at);
    const part = huge.subarray(0, 14 * mebibyte);
    const names = ["a", "b", "c", "d", "e"];
    const cases: readonly [Readonly<Record<string, Uint8Array>>, number][] = [
      [{ small: bytes("small"), huge }, huge.length],
      [Object.fromEntries(names.map((name) => [name, part])), names.length * part.length],
    ];
    for (const [values, size] of cases) {
      const [result] = await saver.commit([nextCommit(held, { values })]);
      check(result !== undefined && !result.ok, "the oversized commit to be rejected");
      const { code, message, details, retryable } = result.error;
      equal([code, retryable], ["StateNotSerializable", false], "error");
      const { path, bytes: counted, maxBytes } = details as Record<string, number | string>;
      check(
        size === huge.length ? path === "huge" : names.includes(String(path)),
        `details.path to name the channel, got ${path}`,
      );
      check(
        Number(counted) >= size && Number(maxBytes) < size,
        `details to hold the size and the limit, got ${counted} and ${maxBytes}`,
      );
      for (const part of [path, counted, maxBytes]) check(message.includes(String(part)), `${part} in "${message}"`);
    }
    check((await saver.head(held.threadId)) === undefined, "no commit");
    await commitStep(saver, held, { values: { huge: huge.subarray(0, mebibyte) } });
  },
};

export const valueCases: readonly ConformanceCase[] = [
  readsChannelsByVersion,
  forkReadsOwnValues,
  bytesRoundTrip,
  namesDoNotCollide,
  largeValuesRoundTrip,
  rejectsOversizedCommits,
  manyChannels,
  copiesCallerBuffers,
];
