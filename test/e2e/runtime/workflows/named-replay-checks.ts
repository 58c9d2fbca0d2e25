/** What `named-replay.test.ts` runs on each runtime. */
import { Command, MemorySaver, workflow } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { checkProgram, emptyCoverage } from "../../../simulation/named/check-program.ts";

const programCount = 4;

export async function runChecks(seed: number): Promise<object> {
  const result = await runWithRealTimers();
  const coverage = emptyCoverage();
  const { random } = virtualPorts({ seed });
  for (let count = 0; count < programCount; count++) await checkProgram(random.next, 3, coverage);
  return { result, crashes: coverage.crashes };
}

/** Returns how runs end that have forgotten a callback. It relies on the runtime's report of unhandled rejections. */
export function runForgottenCallbacks(): Promise<string[]> {
  const run = workflow("notify", async (handling: string, ctx) => {
    const decline = () => Promise.reject(new Error("declined"));
    const sent = (async () => await ctx.task("mail", decline))();
    if (handling === "late") await ctx.task("save", () => new Promise((resolve) => setTimeout(resolve, 20)));
    if (handling !== "never") sent.catch(() => undefined);
  });
  const end = (handling: string) =>
    run.invoke(handling).then(
      () => "succeeded",
      ({ cause }) => cause.message,
    );
  return Promise.all(["never", "at once", "late"].map(end));
}

/** The pause rejects a helper that nothing awaits yet, which must not end the process. */
async function runWithRealTimers(): Promise<unknown> {
  const order = workflow({ name: "order", checkpointer: new MemorySaver() }, async (items: string[], ctx) => {
    const load = (item: string) => ctx.task("load", () => item.toUpperCase());
    const loaded = await Promise.all(items.map(load));
    const answer = (async () => ctx.interrupt<string>("Ship it?"))();
    await new Promise((resolve) => setTimeout(resolve));
    return [...loaded, await answer];
  });
  await order.invoke(["a", "b"], { threadId: "t" });
  return await order.invoke(new Command({ resume: "yes" }), { threadId: "t" });
}
