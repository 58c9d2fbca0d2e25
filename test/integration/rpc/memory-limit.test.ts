import { expect, it } from "vitest";
import { staggerLimit, watchMemoryUsage } from "../../../adapters/host/liveness/watch-memory-usage.ts";
import { VirtualClock } from "../../../src/testing/mod.ts";

it("reports once, after memory has exceeded the limit for several consecutive seconds", async () => {
  const clock = new VirtualClock();
  const over: number[] = [];
  let bytes = 50;
  watchMemoryUsage({ timers: clock, maxBytes: 100, onOver: (each) => void over.push(each), resident: () => bytes });
  await clock.advance(10_000);
  bytes = 150;
  await clock.advance(3_000);
  bytes = 90;
  await clock.advance(1_000);
  bytes = 160;
  await clock.advance(3_000);
  expect(over).toEqual([]);
  await clock.advance(30_000);
  expect(over).toEqual([160]);
});

it("staggers the limits of sibling processes without exceeding the configured one", () => {
  const limits = [0, 1, 2, 3].map((index) => staggerLimit(1_000, { index, count: 4 }));
  expect(limits).toEqual([1_000, 950, 900, 850]);
});
