/** Two releases of an application for workflow.test.ts. It prints each effect as a line. The first release hangs in three tasks. */
import { env } from "node:process";
import { createApp } from "../../../../adapters/app/mod.ts";
import { workflow } from "../../../../src/mod.ts";

const isFirstRelease = env.RELEASE === "1";

function perform(effect: string): string {
  console.log(`effect: ${effect}`);
  return effect;
}

async function performSlowly(effect: string): Promise<string> {
  console.log(`starting: ${effect}`);
  if (isFirstRelease) await new Promise(() => {});
  return perform(effect);
}

/** The unfinished "reserve" has no record, so without "mail" it would look like that task's replacement. */
const addedTasks = isFirstRelease ? [] : ["check", "reserve"];
const order = workflow({ name: "order", addedTasks }, async (items: string[], ctx) => {
  if (!isFirstRelease) await ctx.task("check", perform, "check");
  const prices = await Promise.all(items.map((id) => ctx.task({ name: "price", id }, perform, `price ${id}`)));
  if (isFirstRelease) await ctx.task("mail", perform, "mail");
  await ctx.task("reserve", performSlowly, "reserve");
  return ctx.interrupt<boolean>({ prices }) && [...prices, await ctx.task("charge", perform, "charge")];
});

const trip = workflow("trip", async (_: unknown, ctx) => {
  try {
    return await ctx.task("pay", () => Promise.reject(Object.assign(new Error(perform("pay")), { code: "declined" })));
  } catch (error) {
    return await ctx.task("undo", performSlowly, `undo ${(error as { code: string }).code}`);
  }
});

const parcel = workflow("parcel", async (item: string, ctx) => {
  await ctx.task("pack", perform, `pack ${item}`);
  return await ctx.task("send", performSlowly, `send ${item}`);
});

const shipment = workflow("shipment", async (item: string, ctx) => {
  if (!isFirstRelease) await ctx.task("label", perform, "label");
  return await ctx.runChild(parcel, item);
});

const app = createApp({ graphs: { order, trip, parcel, shipment }, takeoverMs: 1_500 });
await app.start();
const { graphs } = app;

if (isFirstRelease) {
  await graphs.order.submit(["milk", "tea"], { runId: "order" });
  await graphs.trip.submit({}, { runId: "trip" });
  await graphs.shipment.submit("tea", { runId: "shipment" });
} else {
  const runs = [graphs.order.run("order"), graphs.trip.run("trip"), graphs.shipment.run("shipment")] as const;
  for await (const { interrupts } of runs[0].watch()) if (interrupts[0]) await runs[0].answer(interrupts[0].id, true);
  console.log(`results: ${JSON.stringify(await Promise.all(runs.map((run) => run.result())))}`);
  await app.close();
}
