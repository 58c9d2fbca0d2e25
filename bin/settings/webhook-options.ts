/** Reads the webhook settings from the environment. */
import { type Env, splitList } from "../../adapters/host/config/environment.ts";
import type { PeerOptions } from "../../adapters/host/config/peer-options.ts";

/** Returns undefined without a signing secret. */
export function webhooksFrom(env: Env): PeerOptions["webhooks"] {
  const { AGENTMATIC_WEBHOOK_SECRET: secret, AGENTMATIC_WEBHOOK_HOSTS: hosts } = env;
  return secret ? { secret, ...(hosts ? { hosts: splitList(hosts) } : {}) } : undefined;
}
