import { runChecks } from "./named-replay-checks.ts";

// biome-ignore lint/style/noDefaultExport: edge runtimes take the handler from there
export default {
  async fetch({ url }: Request): Promise<Response> {
    const seed = new URL(url).searchParams.get("seed");
    if (seed === null) return new Response("ok");
    return Response.json(await runChecks(Number(seed)).catch((error: Error) => ({ error: error.message })));
  },
};
