import { expect, test } from "vitest";
import { ReplyWatchdog } from "../../../../../adapters/redis/connection/reply-watchdog.ts";
import { VirtualClock } from "../../../../../src/testing/virtual-clock.ts";

function setUp() {
  const clock = new VirtualClock();
  const state = { timeouts: 0 };
  const watchdog = new ReplyWatchdog(clock, 1_000, () => {
    state.timeouts += 1;
  });
  return { clock, state, watchdog };
}

test("times out when replies stop, but not while a long queue makes progress", async () => {
  const { clock, state, watchdog } = setUp();
  const calls = Array.from({ length: 20 }, () => watchdog.begin());
  for (const onReply of calls.slice(0, -1)) {
    await clock.advance(500);
    onReply();
  }
  expect(state.timeouts).toBe(0);
  await clock.advance(2_000);
  expect(state.timeouts).toBe(1);
});

test("does not time out without a pending call", async () => {
  const { clock, state, watchdog } = setUp();
  watchdog.begin()();
  await clock.advance(10_000);
  expect(state.timeouts).toBe(0);
});

test("gives a new call the full timeout regardless of an earlier call's timer", async () => {
  const { clock, state, watchdog } = setUp();
  const onReply = watchdog.begin();
  await clock.advance(950);
  onReply();
  watchdog.begin();
  await clock.advance(999);
  expect(state.timeouts).toBe(0);
  await clock.advance(101);
  expect(state.timeouts).toBe(1);
});

test("does not fire after close()", async () => {
  const { clock, state, watchdog } = setUp();
  watchdog.begin();
  watchdog.close();
  await clock.advance(10_000);
  expect(state.timeouts).toBe(0);
});

test("does not time out on a reply that was still unread after a process pause", () => {
  let due: (() => void) | undefined;
  const after = (_delayMs: number, run: () => void) => {
    due = () => {
      due = undefined;
      run();
    };
    return () => {
      due = undefined;
    };
  };
  let timeouts = 0;
  const onReply = new ReplyWatchdog({ after }, 1_000, () => void timeouts++).begin();
  // One overdue timer must not cause a timeout, because buffered replies are read right after it.
  due!();
  onReply();
  due!();
  expect([timeouts, due]).toEqual([0, undefined]);
});
