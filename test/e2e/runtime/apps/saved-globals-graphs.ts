/** A workflow that uses what its module has saved on loading, as lodash, uuid 11 and rfdc do. */
import { randomUUID } from "node:crypto";
import { readFile } from "node:fs/promises";
import { setTimeout as delay } from "node:timers/promises";
import { format } from "node:util";
import { workflow } from "../../../../src/mod.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";

const [SavedDate, { now }, { random }] = [Date, Date, Math];
const uuid = crypto.randomUUID.bind(crypto);
class Stamp extends Date {}

const read = () => [now(), +new SavedDate(), +new Stamp(), random(), uuid(), randomUUID()];

const hourMs = 3_600_000;
let executionCount = 0;

/** Stands for a throttle, which sets timers only when a replay shows it an old time. */
async function throttle(): Promise<void> {
  Date.now();
  if (executionCount++ === 0) return;
  await new Promise((resolve) => setTimeout(resolve, hourMs));
  await delay(hourMs);
}

export const saved = workflow("saved", async (_: unknown, ctx) => {
  const seen = [read(), await readFile(import.meta.filename).then(read)];
  const first = await ctx.task("keep", () => seen);
  await throttle();
  await pauseBriefly(ctx, 20);
  const date = new Date(1_234);
  return {
    changed: seen.flat().flatMap((value, index) => (value === first.flat()[index] ? [] : index)),
    isOneClass: Date === SavedDate && date.constructor === SavedDate,
    logged: format("%s", date),
  };
});
