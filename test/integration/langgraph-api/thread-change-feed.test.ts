// @tier quick
import { expect, it, vi } from "vitest";
import type { Saver } from "../../../src/checkpoint/saver.ts";
import { ThreadChangeFeed } from "../../../src/langgraph-api/streams/thread-change-feed.ts";
import { MemorySaver, MessagesAnnotation, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { scanningIndex } from "../../../src/search/scanning-index.ts";

it.each([
  { isIndexed: true, threads: 5_000, maxPolls: 1 },
  { isIndexed: false, threads: 180, maxPolls: 60 },
])(
  "watches $threads threads with under 10 reads a second (index: $isIndexed)",
  async ({ isIndexed, threads, maxPolls }) => {
    const store = new MemorySaver();
    const saver: Saver = Object.assign(store, { searchIndex: isIndexed ? scanningIndex(store) : undefined });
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
    const feed = new ThreadChangeFeed(saver, { ...systemPorts, timers: { after } });
    const notified: number[] = [];
    const notifier = feed.notifierFor((id) => `acme/${id}`);
    const stops = Array.from({ length: threads }, (_, index) =>
      notifier.subscribe(`t${index}`, () => notified.push(index)),
    );
    const reads = (["head", "listRuns", "getRun"] as const).map((name) => vi.spyOn(saver, name));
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
