/** The workflows of `rules.test.ts`, as an app for workers to load. */
import { createApp } from "../../../adapters/app/mod.ts";
import { workflow } from "../../../src/mod.ts";

export const perMs = 1_500;

const paced = workflow({ name: "paced", throttle: { limit: 2, perMs }, priority: () => "high" }, (_: number, ctx) =>
  ctx.task("work", () => {
    if (ctx.retryAttempt === 1) throw new TypeError("Only the app's defaults retry this");
  }),
);

const inbox = workflow({ name: "inbox", key: (_: number) => "all" }, async (_: number, ctx) => {
  const message = await ctx.waitForSignal<number>("message");
  await ctx.waitForSignal("close");
  return message;
});

export const appOptions = {
  graphs: { paced, inbox },
  taskDefaults: { retryPolicy: { initialInterval: 1 }, mapError: (cause: unknown) => new Error("Down", { cause }) },
};

export const app = createApp(appOptions);
