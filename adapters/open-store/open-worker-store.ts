import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { loadSaverWrapper } from "../host/config/saver-wrappers-from-env.ts";
import type { Runtime } from "../host/create-runtime.ts";
import { openStore } from "./open-store-from-url.ts";

/** Opens a worker's store with the encryption and compression that the environment configures. */
export async function openWorkerStore(
  { env, ports: { logger } }: Pick<Runtime, "env" | "ports">,
  store: Saver | string,
): Promise<Saver> {
  const wrap = await loadSaverWrapper(env, logger);
  if (typeof store !== "string") return wrap(store);
  const unsafeWithoutFence = env.AGENTMATIC_UNSAFE_NO_FENCE === "1";
  return wrap(await openStore(store, { logger, field: "store", unsafeWithoutFence }));
}
