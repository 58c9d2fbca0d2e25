import { expect, test } from "vitest";
import { encodeId, epochOf, S3Keys } from "../../../../adapters/s3/keys.ts";
import { maxIdBytes } from "../../../../src/run/ids.ts";
import { compareCodePoints } from "../../../../src/storage/checkpoint/code-point-order.ts";
import { replayable } from "../../../support/seed.ts";

const alphabet = [
  "a",
  "b",
  "Z",
  "0",
  "9",
  "-",
  "_",
  ".",
  "/",
  ":",
  "@",
  "[",
  "`",
  "{",
  "~",
  " ",
  "+",
  "%",
  "é",
  "\uffff",
  "\u{1f600}",
];

test("encoded IDs stay distinct and keep their code point order", () =>
  replayable((random) => {
    const ids = Array.from({ length: 400 }, () => {
      const length = 1 + Math.floor(random() * 6);
      return Array.from({ length }, () => alphabet[Math.floor(random() * alphabet.length)]!).join("");
    });
    const distinct = [...new Set(ids)];
    const byId = [...distinct].sort(compareCodePoints).map(encodeId);
    const byKey = distinct.map(encodeId).sort();
    expect(byKey).toEqual(byId);
    expect(new Set(byKey).size).toBe(distinct.length);
  }));

test("encoded IDs contain no URL or path syntax, and simple IDs are unchanged", () => {
  for (const id of ["..", ".", "a/../b", "a//b", "é?x=1#y", "\u0001"])
    expect(encodeId(id)).toMatch(/^[A-Za-z0-9$(.:_~-]+$/);
  for (const id of ["..", ".", "a/..", "/"]) expect(encodeId(id)).not.toMatch(/(^|\/)\.{1,2}($|\/)/);
  expect(encodeId("thread-42")).toBe("thread-42");
  expect(encodeId("eu::customer-42")).toBe("eu:0:0customer-42");
});

test("keys fit S3's 1,024-byte limit with the longest ID and prefix", () => {
  const keys = new S3Keys(`${"p".repeat(128)}/`);
  const id = "é".repeat(maxIdBytes / 2);
  for (const key of [
    keys.head(id),
    keys.run(id),
    keys.liveRun(id, "t".repeat(22)),
    keys.data(id, 2 ** 53 - 1, "t".repeat(22)),
  ]) {
    expect(new TextEncoder().encode(key).length).toBeLessThanOrEqual(1_024);
  }
});

test("splits long IDs into valid file names, preserving the order of heads and live-run markers", () =>
  replayable((random) => {
    const keys = new S3Keys("");
    const pick = () => alphabet[Math.floor(random() * alphabet.length)]!;
    // These IDs differ near the split points.
    const starts = ["a".repeat(197), "é".repeat(32), "é".repeat(66), "é".repeat(99)];
    const ending = () => Array.from({ length: Math.floor(random() * 5) }, pick).join("");
    const ids = [...new Set(starts.flatMap((start) => Array.from({ length: 100 }, () => start + ending())))];
    ids.sort(compareCodePoints);
    const markers = ids.flatMap((id) => [keys.liveRun(id, "t".repeat(22)), keys.markerAfter(keys.live, id)]);
    const [heads, folders] = [ids.map((id) => keys.head(id)), ids.map((id) => keys.thread(id))];
    for (const all of [markers, heads]) expect([...new Set(all)].sort()).toEqual(all);
    for (const part of [...markers, ...heads].flatMap((key) => key.split("/")))
      expect(part).toMatch(/^(?!\.\.?$).{1,255}$/);
    expect(heads.filter((head) => heads.some((other) => other.startsWith(`${head}/`)))).toEqual([]);
    expect(folders.filter((folder) => folders.some((other) => other !== folder && other.startsWith(folder)))).toEqual(
      [],
    );
    expect(ids.map((id) => keys.parseMarker(keys.live, keys.liveRun(id, "t")).key)).toEqual(
      ids.map((id) => keys.run(id)),
    );
  }));

test("live-run markers sort by run ID, and markerAfter() skips all markers of a run", () => {
  const keys = new S3Keys("");
  const markers = ["a", "a-1", "a0", "b"].map((id) => keys.liveRun(id, "zzz"));
  expect([...markers].sort()).toEqual(markers);
  const after = markers.filter((marker) => marker > keys.markerAfter(keys.live, "a"));
  expect(after).toEqual(markers.slice(1));
  expect(keys.parseMarker(keys.live, keys.liveRun("a/b", "t"))).toEqual({
    key: keys.run("a/b"),
    token: "t",
    revision: 0,
  });
});

test("reads an object's epoch from its key", () => {
  expect(epochOf(new S3Keys("p/").data("t", 5_000_000_000, "token-with-dashes"))).toBe(5_000_000_000);
});
