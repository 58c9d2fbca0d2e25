import { expect, test } from "vitest";
import { ReplyWatchdog } from "../../../../adapters/redis/connection/reply-watchdog.ts";
import { VirtualClock } from "../../../../src/testing/virtual-clock.ts";

function watched() {
  const clock = new VirtualClock();
  const state = { silent: 0 };
  const watch = new ReplyWatchdog(clock, 1_000, () => {
    state.silent += 1;
  });
  return { clock, state, watch };
}

test("times out when replies stop, but not while a long queue makes progress", async () => {
  const { clock, state, watch } = watched();
  const calls = Array.from({ length: 20 }, () => watch.begin());
  for (const answered of calls.slice(0, -1)) {
    await clock.advance(500);
    answered();
  }
  expect(state.silent).toBe(0);
  await clock.advance(2_000);
  expect(state.silent).toBe(1);
});

test("does not time out without a pending call", async () => {
  const { clock, state, watch } = watched();
  watch.begin()();
  await clock.advance(10_000);
  expect(state.silent).toBe(0);
});

test("gives a new call the full timeout regardless of an earlier call's timer", async () => {
  const { clock, state, watch } = watched();
  const answered = watch.begin();
  await clock.advance(950);
  answered();
  watch.begin();
  await clock.advance(999);
  expect(state.silent).toBe(0);
  await clock.advance(101);
  expect(state.silent).toBe(1);
});

test("does not fire after close()", async () => {
  const { clock, state, watch } = watched();
  watch.begin();
  watch.close();
  await clock.advance(10_000);
  expect(state.silent).toBe(0);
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
  let silent = 0;
  const answered = new ReplyWatchdog({ after }, 1_000, () => void silent++).begin();
  // One overdue timer must not cause a timeout, because buffered replies are read right after it.
  due!();
  answered();
  due!();
  expect([silent, due]).toEqual([0, undefined]);
});
