import { expect, test } from "vitest";
import { Semaphore } from "../../../src/util/concurrency/semaphore.ts";

function occupied() {
  const semaphore = new Semaphore({ permits: 1, maxWaiting: 2, resource: "a connection" });
  const holder = Promise.withResolvers<void>();
  return { semaphore, holder, held: semaphore.run(() => holder.promise) };
}

test("serves urgent callers first, bounds the queue, and frees the permit of failed work", async () => {
  const { semaphore, holder, held } = occupied();
  const order: string[] = [];
  const run = (name: string) => semaphore.run(async () => order.push(name), { urgent: name === "urgent" });
  const waiting = ["first", "second", "urgent"].map(run);
  await expect(run("third")).rejects.toMatchObject({ code: "ResourceExhausted" });
  holder.reject(new Error("failed"));
  await Promise.allSettled([held, ...waiting]);
  expect(order).toEqual(["urgent", "first", "second"]);
});

test("rejects waiting callers without losing the permit", async () => {
  const { semaphore, holder } = occupied();
  const waiting = semaphore.run(async () => "ran");
  semaphore.rejectWaiting("closed");
  await expect(waiting).rejects.toBe("closed");
  holder.resolve();
  expect(await semaphore.run(async () => "ran")).toBe("ran");
});
