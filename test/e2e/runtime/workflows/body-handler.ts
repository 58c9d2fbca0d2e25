/** A workflow whose body reads random values and awaits a request, for workerd. */
import { Command, MemorySaver, workflow } from "../../../../src/mod.ts";

// biome-ignore lint/style/noDefaultExport: edge runtimes take the handler from there
export default {
  async fetch({ url }: Request): Promise<Response> {
    if (!url.endsWith("/run")) return new Response("ok");
    const before = [Date, Math.random, fetch];
    const drawn = new Set<string>();
    const flow = workflow({ name: "flow", checkpointer: new MemorySaver() }, async (_: string, ctx) => {
      drawn.add(crypto.randomUUID());
      await fetch("data:,text");
      await new Promise((resolve) => setTimeout(resolve));
      return [await ctx.task("work", () => "done"), ctx.interrupt("ok?")];
    });
    await flow.invoke("", { threadId: "t" });
    const output = await flow.invoke(new Command({ resume: "yes" }), { threadId: "t" });
    const isUntouched = [Date, Math.random, fetch].every((each, index) => each === before[index]);
    return Response.json({ output, drawnCount: drawn.size, isUntouched });
  },
};
