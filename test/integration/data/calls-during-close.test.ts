/** A call that a shutdown cuts off must be repeatable elsewhere. Any other error would make a webhook route drop its event. */
import { expect, onTestFinished, test } from "vitest";
import { AgentmaticError, type Saver, workflow } from "../../../src/mod.ts";
import { createReplica } from "../../support/replica.ts";
import { isLong } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import type { Harness } from "../conformance/harness.ts";

const order = workflow("order", (asks: boolean, ctx) => (asks ? ctx.interrupt("Ship?") : ctx.waitForSignal("never")));

test.each(["sqlite", "postgres", "redis", "s3"])(
  "on %s, a submission, signal, answer, cancellation or read that close() cuts off at any store call is Unavailable",
  async (kind) => {
    const { harness }: { harness: Harness } = await import(`../conformance/${kind}.ts`);
    expect(await harness.available()).toBeUndefined();
    const context = await harness.create();
    onTestFinished(() => context.dispose());
    const outcomes = new Set<string>();
    // Each round on S3 takes seconds.
    const stride = kind === "s3" && !isLong ? 12 : 3;
    for (let allowed = 0, isCut = true; isCut; allowed += stride) {
      const saver = await context.open();
      let [callsLeft, closing] = [Number.POSITIVE_INFINITY, undefined as Promise<unknown> | undefined];
      const store = afterEachCall(saver, () => {
        if (callsLeft-- === 0) closing = Promise.all([saver.close(), app.close({ drainMs: 0 })]);
      });
      const app = createReplica({ graphs: { order }, store, logger: { log() {} } });
      await app.start();
      const [waiting, asking, doomed] = await Promise.all(
        [false, true, true].map((asks) => app.graphs.order.submit(asks)),
      );
      const question = await until(async () => (await asking!.get()).interrupts[0], { what: "the question" });
      callsLeft = allowed;
      const calls = {
        submit: app.graphs.order.submit(false),
        signal: waiting!.signal("paid", 1),
        answer: asking!.answer(question.id, true),
        cancel: doomed!.cancel(),
        get: waiting!.get(),
        "runs.get": app.runs.get(waiting!.id),
      };
      for (const [index, result] of (await Promise.allSettled(Object.values(calls))).entries()) {
        if (result.status === "fulfilled") continue;
        const { code, message } = AgentmaticError.from(result.reason);
        outcomes.add(`${Object.keys(calls)[index]}: ${code === "Unavailable" ? code : `${code} ${message}`}`);
      }
      callsLeft = Number.POSITIVE_INFINITY;
      isCut = closing !== undefined;
      await (closing ?? app.close({ drainMs: 0 }));
    }
    const names = ["answer", "cancel", "get", "runs.get", "signal", "submit"];
    expect([...outcomes].sort()).toEqual(names.map((name) => `${name}: Unavailable`));
  },
  240_000,
);

function afterEachCall(saver: Saver, listener: () => void): Saver {
  return new Proxy(saver, {
    get(target, name) {
      const value = Reflect.get(target, name);
      if (typeof value !== "function") return value;
      return (...args: unknown[]) => {
        const result = value.apply(target, args);
        listener();
        return result;
      };
    },
  });
}
