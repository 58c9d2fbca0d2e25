import { readFileSync } from "node:fs";
import { expect, test, vi } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { deleteThread } from "../../../../src/storage/retention/deletion/delete-thread.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { readHeadAndDocuments } from "../../../../src/storage/transfer/thread-metadata-and-signals.ts";
import { selectEndedWaits, type WaitInterrupt } from "../../../../src/storage/waits/pending-waits.ts";
import { decodeInbox, SignalInbox, signalsFor } from "../../../../src/storage/waits/signal-inbox.ts";
import { replayable } from "../../../support/seed.ts";

const pagesIn = (store: MemorySaver) => store.listDocuments({ prefix: "signalpage/", limit: 1_000 });
const payloadsOf = async (inbox: SignalInbox) => (await inbox.list()).map(({ payload }) => payload);
const range = (length: number) => Array.from({ length }, (_, index) => index);

/** Takes the signal that would end a race of waits for these names, as a worker does. */
async function take(inbox: SignalInbox, runId: string, names: readonly string[]): Promise<unknown> {
  const waits = names.map((signal) => ({ id: signal, wait: { kind: "signal", signal, race: "r" } }) as WaitInterrupt);
  const select = async (read: ReturnType<SignalInbox["read"]>) =>
    selectEndedWaits(waits, signalsFor(runId, await read), 0)[0]?.signal;
  const seen = await select(inbox.read({ runId, names }));
  const signal = await select(inbox.readForDelivery({ runId, names }));
  expect(seen).toEqual(signal);
  const ids = new Set(signal ? [signal.id] : []);
  if (await inbox.markDelivered(ids)) await inbox.removeDelivered(ids, []);
  return signal?.payload;
}

test("random sends and waits take the signals that a plain list would give them", () =>
  replayable(async (random) => {
    const store = new MemorySaver();
    const inbox = new SignalInbox(store, "t", systemPorts);
    const pick = <T>(items: readonly T[]) => items[Math.floor(random() * items.length)]!;
    const model: { name: string; runId: string | undefined; payload: string }[] = [];
    const wait = async () => {
      const [runId, names] = [pick(["r1", "r2"]), pick([["a"], ["b"], ["rare"], ["a", "b"], ["b", "rare"]])];
      const index = model.findIndex((each) => names.includes(each.name) && (each.runId ?? runId) === runId);
      expect(await take(inbox, runId, names)).toBe(index < 0 ? undefined : model.splice(index, 1)[0]!.payload);
    };
    for (const step of range(500)) {
      if (step > 100 && random() < 0.3) await wait();
      const name = random() < 0.03 ? "rare" : pick(["a", "b"]);
      const signal = { name, runId: pick([undefined, "r1", "r2"]), payload: `${step}`.padEnd(pick([1, 1, 2_000])) };
      await inbox.append(name, signal.payload, undefined, {}, signal.runId);
      model.push(signal);
    }
    expect((await pagesIn(store)).length).toBeGreaterThan(3);
    while (model.length > 0) await wait();
    expect([await inbox.list(), await pagesIn(store)]).toEqual([[], []]);
  }));

test("a send reads and writes no more when 1,000 signals and 1 MiB are waiting", async () => {
  const store = new MemorySaver();
  const inbox = new SignalInbox(store, "t", systemPorts);
  const [put, get] = [vi.spyOn(store, "putDocument"), vi.spyOn(store, "getDocument")];
  const measure = async (count: number) => {
    for (const spy of [put, get]) spy.mockClear();
    for (const index of range(count)) {
      await inbox.append("notice", `${index}`.padEnd(1_050));
      await inbox.read({ runId: "r", names: ["close"] });
    }
    return {
      reads: get.mock.calls.length / count,
      bytes: put.mock.calls.reduce((sum, [{ value }]) => sum + value.length, 0) / count,
    };
  };
  await measure(100);
  const early = await measure(100);
  await measure(700);
  const late = await measure(100);
  expect(late.reads).toBe(early.reads);
  expect(late.bytes).toBeLessThan(early.bytes * 1.5);
});

test("simultaneous senders need two tries at most", async () => {
  const store = new MemorySaver();
  const get = vi.spyOn(store, "getDocument");
  await Promise.all(range(300).map((index) => new SignalInbox(store, "t", systemPorts).append("go", index)));
  expect(get.mock.calls.length).toBeLessThanOrEqual(600);
  expect(new Set(await payloadsOf(new SignalInbox(store, "t", systemPorts)))).toEqual(new Set(range(300)));
});

test("export, erasure and deletion cover the pages", async () => {
  const store = new MemorySaver();
  const inbox = new SignalInbox(store, "t", systemPorts);
  for (const index of range(260)) await inbox.append("go", index, undefined, { user: index % 2 ? "mia" : "noah" });
  const { documents } = await readHeadAndDocuments(store, "t");
  const exported = decodeInbox({ key: "signal/t", version: "", value: documents!.inbox! });
  expect(exported.signals.map(({ payload }) => payload)).toEqual(range(260));
  await erase(store, { user: "mia" });
  expect(await payloadsOf(inbox)).toEqual(range(130).map((index) => 2 * index));
  await deleteThread(store, "t", { ports: systemPorts });
  expect([await inbox.list(), await pagesIn(store)]).toEqual([[], []]);
});

test("reads a stored inbox with a page", async () => {
  const store = new MemorySaver();
  const documents = JSON.parse(
    readFileSync(new URL("../../../fixtures/documents/signal-pages.json", import.meta.url), "utf8"),
  );
  for (const [key, text] of Object.entries<string>(documents))
    await store.putDocument({ key, version: "1", expected: null, value: new TextEncoder().encode(text) });
  const inbox = new SignalInbox(store, "t", systemPorts);
  expect(await payloadsOf(inbox)).toEqual(["front", "moved", "paged", "tail"]);
  expect(await take(inbox, "r", ["b"])).toBe("paged");
});
