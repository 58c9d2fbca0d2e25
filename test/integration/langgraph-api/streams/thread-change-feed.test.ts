import { expect, it, onTestFinished, vi } from "vitest";
import { MemorySaver, MessagesAnnotation, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { ThreadChangeFeed } from "../../../../src/server/langgraph-api/streams/thread-change-feed.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { scanningIndex } from "../../../../src/storage/search/scanning-index.ts";
import { seedRun } from "../../../support/data-api.ts";

it.each([
  { isIndexed: true, threads: 5_000, maxPolls: 1 },
  { isIndexed: false, threads: 180, maxPolls: 60 },
])(
  "watches $threads threads with under 10 reads a second (index: $isIndexed)",
  async ({ isIndexed, threads, maxPolls }) => {
    const store = new MemorySaver();
    const saver: Saver = Object.assign(store, { searchIndex: isIndexed ? scanningIndex(store) : undefined });
    const { feed, poll, cancel } = openFeed(saver);
    const notified: number[] = [];
    const notifier = feed.notifierFor((id) => `acme/${id}`);
    const stops = Array.from({ length: threads }, (_, index) =>
      notifier.subscribe(`t${index}`, () => notified.push(index)),
    );
    const reads = (["head", "listRuns", "getRun", "getDocument"] as const).map((name) => vi.spyOn(saver, name));
    await poll(20);
    expect(reads.reduce((sum, read) => sum + read.mock.calls.length, 0)).toBeLessThan(100);

    const graph = new StateGraph(MessagesAnnotation)
      .addNode("a", () => ({}))
      .addEdge(START, "a")
      .compile({ checkpointer: saver });
    for (const threadId of ["acme/t50", "other/t51"]) await graph.invoke({}, { threadId });
    await poll(maxPolls);
    expect(notified).toEqual([50]);

    cancel.mockClear();
    for (const stop of stops) stop();
    expect(cancel).toHaveBeenCalledOnce();
  },
);

it("reads a backlog's records once, and only those of watched threads, if the store can list IDs", async () => {
  const live = Array.from({ length: 1_500 }, (_, n) => ({ runId: `r${1_000 + n}`, threadId: `t${n}` }));
  const listLiveRunIds: Saver["listLiveRunIds"] = async ({ after = "", limit }) =>
    live.filter(({ runId }) => runId > after).slice(0, limit);
  const saver: Saver = Object.assign(new MemorySaver(), { listLiveRunIds });
  const { feed, poll } = openFeed(saver);
  const notified: string[] = [];
  for (const id of ["t1", "t1400", "idle"]) onTestFinished(feed.notifierFor().subscribe(id, () => notified.push(id)));
  await seedRun(saver, { ...live[1]!, atMs: 1, status: "queued" });
  await poll(2);
  // The other watched run is listed, but not stored yet.
  expect(notified).toEqual(["t1"]);
  await seedRun(saver, { ...live[1_400]!, atMs: 1, status: "queued" });
  await poll(1);
  const reads = [vi.spyOn(saver, "getRun"), vi.spyOn(saver, "listRuns")];
  await poll(10);
  expect(notified).toEqual(["t1", "t1400"]);
  for (const read of reads) expect(read).not.toHaveBeenCalled();
});

/** Returns a feed that polls only when asked to. */
function openFeed(saver: Saver) {
  let scheduled = Promise.withResolvers<() => void>();
  const cancel = vi.fn();
  const after = (_delayMs: number, action: () => void) => {
    scheduled.resolve(action);
    return cancel;
  };
  const poll = async (count: number) => {
    for (let done = 0; done < count; done++) {
      const action = await scheduled.promise;
      scheduled = Promise.withResolvers();
      action();
      await scheduled.promise;
    }
  };
  return { feed: new ThreadChangeFeed(saver, { ...systemPorts, timers: { after } }), poll, cancel };
}
