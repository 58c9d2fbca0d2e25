import { invalid } from "../../src/errors.ts";
import type { Logger } from "../../src/ports.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { environment } from "../host/config/environment.ts";
import { loadSaverWrapper } from "../host/config/saver-wrappers-from-env.ts";
import { storeUrlFromEnv } from "../host/config/store-url-from-env.ts";
import { openStore } from "../open-store/open-store-from-url.ts";

/** Opens the store that a worker with this environment would use, with the same encryption and compression. */
export async function openSaverFromEnv(logger: Logger): Promise<Saver> {
  const env = environment();
  const url = storeUrlFromEnv(env, (message) => logger.log("warn", message));
  if (url === undefined) {
    const variables = "AGENTMATIC_STORE, DATABASE_URL, PGHOST or AGENTMATIC_SQLITE_PATH";
    throw invalid("checkpointer", `is required on a cluster; pass a saver for the workers' store, or set ${variables}`);
  }
  const wrap = await loadSaverWrapper(env, logger);
  return wrap(await openStore(url, { logger, field: env.AGENTMATIC_STORE ? "AGENTMATIC_STORE" : "DATABASE_URL" }));
}
