/** Checks encryption, export, erasure, expiry and deletion against the raw contents of each store. */
import { expect, test } from "vitest";
import type { Saver } from "../../../src/mod.ts";
import { InputReaders } from "../../../src/run/residency/input-readers.ts";
import { storeTimerTask } from "../../../src/run/store/timer-documents.ts";
import { ownedCollections } from "../../../src/storage/retention/collections/declared-documents.ts";
import {
  deleteThread,
  encrypted,
  erase,
  exportPersonalData,
  KeyRing,
  ThreadExpiry,
} from "../../../src/storage/savers.ts";
import { chooseReceiver, receiptKeyOf } from "../../../src/storage/waits/messages/signal-receipts.ts";
import { collect } from "../../support/collect.ts";
import { portsAt } from "../../support/data-api.ts";
import { root } from "../../support/imports.ts";
import { sampled } from "../../support/seed.ts";
import { loadPublicApi } from "../compatibility/checkout.ts";
import { region } from "../compatibility/sample-app.ts";
import { rawStores } from "../compatibility/store-dumps.ts";
import { credential, storePersonalData } from "./personal-data-app.ts";

const mia = { tenant: "acme", user: "mia-lindqvist" };
const people = [
  { ...mia, tag: "subject" },
  { tenant: "acme", user: "noah-okafor", tag: "colleague" },
  { tenant: "globex", user: mia.user, tag: "namesake" },
];
const keys = KeyRing.parse(`k1:${btoa("k".repeat(32))}`);
/** S3 takes ten times as long as the others, so the longer test samples all but it. */
const stores = ["sqlite", "s3", "postgres", "redis"];
const hourMs = 3_600_000;

async function openStore(kind: string, stack: AsyncDisposableStack) {
  const store = await rawStores[kind]!(stack);
  const saver = store.open(await loadPublicApi(root));
  stack.defer(() => saver.close());
  await saver.setup();
  const dump = async () => {
    await saver.scrub?.();
    const { script = "", ...binary } = await store.dump();
    const tables = script.replace(/\\x([0-9a-f]+)/g, (_, hex) => Buffer.from(hex, "hex").toString("latin1"));
    const text = tables + Object.entries(binary).map(([key, value]) => key + atob(value));
    // Stores keep some bytes as base64 inside JSON.
    return text + text.replace(/[\w+/]{24,}/g, (encoded) => Buffer.from(encoded, "base64").toString("latin1"));
  };
  return { saver, dump };
}

const stringsIn = (text: string) => [...new Set(text.match(/SECRET-[a-z-]+-END/g))].sort();
const exportMia = async (saver: Saver) => JSON.stringify(await collect(exportPersonalData(saver, mia, { region })));

async function usedPrefixes(saver: Saver, prefixes: readonly string[]): Promise<string[]> {
  const pages = await Promise.all(prefixes.map((prefix) => saver.listDocuments({ prefix, limit: 1 })));
  return prefixes.filter((_, index) => pages[index]!.length > 0);
}

const allPrefixes = [...ownedCollections().map(({ prefix }) => prefix), "due/", "link/", "itemsummary/"];

test.each(sampled(stores, 3))("%s holds exactly the strings that should remain after each step", async (kind) => {
  await using stack = new AsyncDisposableStack();
  const { saver, dump } = await openStore(kind, stack);
  const [subject = [], ...others] = await storePersonalData(saver, people);
  // A worker that dies while it reads a thread's signals leaves its registration behind.
  for (const { tenant, tag } of people)
    await new InputReaders(saver, `${tenant}/${tag}-asleep`, portsAt(Date.now)).register(region);
  // Run expiry leaves this for a run that goes on.
  const value = new TextEncoder().encode('{ "format": 1 }');
  for (const { spec } of await saver.listRuns({ threadId: `${people[0]!.tenant}/${people[0]!.tag}-asleep`, limit: 1 }))
    for (const name of ["usage", "report"])
      await saver.putDocument({ key: `${name}/${spec.runId}`, value, version: "1", expected: null });
  // A process that dies between the two writes of an operation leaves a timer, or a receipt without its signal.
  for (const { tenant, tag } of people) {
    const run = { runId: `${tenant}/${tag}-2`, threadId: `${tenant}/${tag}-asleep` };
    await storeTimerTask(saver, run, { kind: "discard", createdAtMs: 0 }, portsAt(Date.now));
    const receiptKey = receiptKeyOf(run.threadId, "message", "key");
    await chooseReceiver(saver, receiptKey, undefined, run.threadId, portsAt(Date.now));
  }
  // A new collection fails here until the application writes to it. Markers exist only during a deletion.
  expect(await usedPrefixes(saver, allPrefixes)).toEqual(
    allPrefixes.filter((prefix) => !/^(deletion|erasure)/.test(prefix)),
  );
  expect(stringsIn(await dump())).toEqual([...subject, ...others.flat()].sort());

  const exported = await exportMia(saver);
  expect(stringsIn(exported)).toEqual(subject);
  expect(await dump()).toContain(`${credential}-AN-EMPLOYEE`);
  expect(exported.match(new RegExp(`.{0,200}${credential}[\\w-]*`, "g"))).toBeNull();

  // The namesake's records are no mentions.
  const counts = await erase(saver, mia, { dryRun: true });
  expect(await erase(saver, mia)).toEqual(counts);
  expect(stringsIn(await dump())).toEqual(others.flat());
  for (const prefix of allPrefixes) {
    const documents = await saver.listDocuments({ prefix, limit: 1_000 });
    expect(documents.map(({ key, value }) => key + Buffer.from(value)).join()).not.toContain("subject-");
  }

  await new ThreadExpiry(saver, { ttlMs: hourMs, ports: portsAt(() => Date.now() + 2 * hourMs) }).sweep();
  expect(stringsIn(await dump())).toEqual(others.flat().filter((text) => /memory|scheduled|asleep/.test(text)));

  for (const { tenant, tag } of people)
    for (const name of ["later", "asleep"]) await deleteThread(saver, `${tenant}/${tag}-${name}`);
  expect(stringsIn(await dump())).toEqual(others.flat().filter((text) => /memory|scheduled-END/.test(text)));

  for (const tenant of ["acme", "globex"]) await erase(saver, { tenant });
  expect((await dump()).match(/SECRET|BEARER|lindqvist|okafor/g)).toBeNull();
  expect(await usedPrefixes(saver, [...allPrefixes, "threadsummary/"])).toEqual([]);
});

test.each(sampled(stores, 2, 1))("encrypted %s shows no string or name, and still exports and erases", async (kind) => {
  await using stack = new AsyncDisposableStack();
  const { saver: plain, dump } = await openStore(kind, stack);
  const saver = encrypted(plain, { keys });
  const [strings] = await storePersonalData(saver, people.slice(0, 1));
  expect((await dump()).match(/SECRET[\w-]+|BEARER|lindqvist/g)).toBeNull();
  expect(stringsIn(await exportMia(saver))).toEqual(strings);
  expect(await erase(saver, mia)).toMatchObject({ mentions: [] });
  expect(await usedPrefixes(plain, allPrefixes)).toEqual([]);
  expect(await plain.listRuns({ limit: 1 })).toEqual([]);
});
