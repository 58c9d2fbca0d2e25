import { describe, expect, test, vi } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { Annotation, MemorySaver, START, StateGraph, workflow } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { VirtualClock, virtualPorts } from "../../../src/testing/mod.ts";
import { errorWith, invalidField } from "../../support/error-matchers.ts";

describe("a virtual clock", () => {
  test("advances only on demand and fires timers in order at their due times", async () => {
    const clock = new VirtualClock();
    const startMs = clock.monotonicMs();
    const seen: string[] = [];
    const note = (name: string) => () => seen.push(`${name} ${clock.monotonicMs() - startMs}`);
    clock.after(30, note("c"));
    clock.after(10, () => {
      note("a")();
      clock.after(5, note("b"));
    });
    clock.after(30, note("d"));
    const cancel = clock.after(20, note("never"));
    cancel();
    cancel();
    await clock.advance(9);
    expect(seen).toEqual([]);
    await clock.advance(21);
    expect(seen).toEqual(["a 10", "b 15", "c 30", "d 30"]);
    expect(clock.monotonicMs() - startMs).toBe(30);
    expect(clock).toMatchObject({ pending: 0, made: 5 });
  });

  test("lets promises settle between timers", async () => {
    const clock = new VirtualClock();
    const laps = (async () => {
      const at: number[] = [];
      for (let lap = 0; lap < 3; lap++) {
        await sleep(clock, 1_000);
        at.push(clock.wallMs());
      }
      return at.map((ms) => ms - at[0]!);
    })();
    expect(await clock.settle(laps)).toEqual([0, 1_000, 2_000]);
  });

  test("settle propagates rejections and fails at the limit or on a deadlock", async () => {
    const { settle, clock } = virtualPorts();
    await expect(settle(Promise.reject(new Error("no")))).rejects.toThrow("no");
    await expect(settle(sleep(clock, 2_000), { limitMs: 1_000 })).rejects.toMatchObject({ code: "DeadlineExceeded" });
    await clock.runUntilIdle();
    await expect(settle(new Promise(() => {}))).rejects.toThrow(errorWith("DeadlineExceeded"));
  });

  test("runs until idle, within a limit", async () => {
    const clock = new VirtualClock();
    let ticks = 0;
    const tick = () => {
      ticks++;
      clock.after(100, tick);
    };
    tick();
    expect(await clock.runUntilIdle({ limitMs: 1_000 })).toBe(false);
    expect(ticks).toBe(11);
    expect(await new VirtualClock().runUntilIdle()).toBe(true);
  });

  test("rejects an invalid delay", () => {
    expect(() => new VirtualClock().after(Number.NaN, () => {})).toThrow(invalidField("delayMs", "NaN"));
    expect(() => new VirtualClock().after(-1, () => {})).toThrow(invalidField("delayMs", -1));
  });
});

describe("virtual ports", () => {
  test.each([new Date("2030-03-04T09:00:00Z"), "2030-03-04T10:00:00+01:00", Date.UTC(2030, 2, 4, 9)])(
    "start at %s",
    (startAt) =>
      expect(new Date(virtualPorts({ startAt }).clock.wallMs()).toISOString()).toBe("2030-03-04T09:00:00.000Z"),
  );

  test("refuse a start that is not a time", () => {
    expect(() => virtualPorts({ startAt: "next week" })).toThrow(invalidField("startAt"));
  });

  test("let an app sleep until a date that is months away", async () => {
    const ports = virtualPorts({ startAt: "2030-01-01T00:00:00Z" });
    const trial = workflow("trial", async (_: string, ctx) => {
      await ctx.sleep(new Date("2030-03-04T00:00:00Z"), { id: "trial" });
      return new Date(ports.clock.wallMs()).toISOString().slice(0, 10);
    });
    const app = createApp({ graphs: { trial }, store: new MemorySaver(), ports });
    await app.start();
    const result = ports.settle(app.graphs.trial.invoke("ada", { threadId: "t" }), { limitMs: 90 * 86_400_000 });
    expect(await result.finally(() => app.close())).toBe("2030-03-04");
  });

  test("are deterministic for a seed", () => {
    const drawn = (seed: number) => {
      const { random, ids } = virtualPorts({ seed });
      return [random.next(), random.next(), ids.next(), ids.next()];
    };
    expect(drawn(7)).toEqual(drawn(7));
    expect(drawn(7)).not.toEqual(drawn(8));
    const [, , id, other] = drawn(7);
    expect(id).toMatch(/^[\w-]{22}$/);
    expect(id).not.toBe(other);
  });

  test("skip hours of retry backoff", async () => {
    const ports = virtualPorts();
    let tries = 0;
    const graph = new StateGraph({ at: Annotation<number>() })
      .addNode(
        "try",
        (_s, ctx) => {
          if (++tries < 3) throw new Error("later");
          return { at: ctx.ports.clock.monotonicMs() };
        },
        { retryPolicy: { initialInterval: 3_600_000, maxInterval: 7_200_000, jitter: false, maxAttempts: 3 } },
      )
      .addEdge(START, "try")
      .compile({ ports });
    const { at } = await ports.settle(graph.invoke({}));
    expect(at).toBe(1_000 + 3 * 3_600_000);
    expect(ports.lines.map(({ level }) => level)).toEqual(["warn", "warn"]);
  });
});

test("the clock stands still for each module that the start of an app imports", async () => {
  const ports = virtualPorts();
  using pauses = vi.spyOn(ports.clock, "pauseUntil");
  const app = createApp({ graphs: { idle: workflow("idle", () => 1) }, store: new MemorySaver(), ports });
  await ports.settle(app.start());
  await ports.settle(app.close());
  const modules = await Promise.all(pauses.mock.calls.map(([work]) => work));
  expect(modules.flat()).toContain(await import("../../../adapters/app/app-network.ts"));
});
