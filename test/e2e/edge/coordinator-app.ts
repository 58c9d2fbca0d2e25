/** An edge handler that only coordinates: remote workers execute its runs. */
import { edgeWorker, overFetch } from "../../../adapters/edge/mod.ts";
import { UpstashSaver } from "../../../adapters/redis/upstash.ts";

interface Env {
  readonly WORKERS: string;
  readonly TOKEN: string;
}

// biome-ignore lint/style/noDefaultExport: edge runtimes take the handler from there
export default edgeWorker((env: Env) => ({
  access: "open",
  store: UpstashSaver.fromEnv(env),
  workers: env.WORKERS.split(","),
  transport: overFetch({ token: env.TOKEN }),
}));
