import { expect, test } from "vitest";
import { systemPorts } from "../../../../src/ports.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { RunFeed } from "../../../../src/storage/feed/run-feed.ts";

test("a reader can leave while the feed is still subscribing", async () => {
  const feed = new RunFeed({
    source: { saver: new MemorySaver(), ports: systemPorts, join: () => new Promise<never>(() => {}) },
    run: { runId: "r", threadId: "t" },
    kinds: ["messages"],
    subgraphs: false,
    maxBytes: () => 1024,
    onGrowth: () => {},
  });
  const shutdown = new AbortController();
  const reading = feed
    .read({ kinds: ["messages"], cursor: { position: undefined }, waitBudgetMs: 0 }, shutdown.signal)
    .next();
  shutdown.abort();
  expect(await reading).toEqual({ done: true, value: undefined });
  expect(feed.idle).toBe(true);
});
