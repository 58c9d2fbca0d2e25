/** The edge entry point, ready for `wrangler deploy`. */
import { edgeWorker, tokenAccess } from "agentmatic/edge";
import { UpstashSaver } from "agentmatic/upstash";
import { trip } from "./trip.ts";

// biome-ignore lint/style/noDefaultExport: edge platforms require a default export
export default edgeWorker((env: { readonly TRIPS_TOKEN: string }) => ({
  graphs: [trip],
  store: UpstashSaver.fromEnv(env),
  access: tokenAccess([{ subject: "traveller", token: env.TRIPS_TOKEN, actions: ["read", "run"] }]),
  origins: "*",
}));
