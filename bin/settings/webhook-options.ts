/** Reads the webhook settings from the environment. */
import { type Env, splitList } from "../../adapters/host/config/environment.ts";
import type { PeerOptions } from "../../adapters/host/options/peer-options.ts";
import { invalid } from "../../src/errors.ts";

/** Returns undefined without a signing secret. Throws `InvalidArgument` for an entry that is not a host. */
export function webhooksFrom(env: Env): PeerOptions["webhooks"] {
  const { AGENTMATIC_WEBHOOK_SECRET: secret, AGENTMATIC_WEBHOOK_HOSTS: hosts } = env;
  return secret ? { secret, ...(hosts ? { hosts: splitList(hosts).map(parseHost) } : {}) } : undefined;
}

/** The entry is not quoted, because a pasted URL may hold credentials. */
function parseHost(text: string, index: number): string {
  if (/^([\w.-]+|\[[\da-f:.]+\])(:\d{1,5})?$/i.test(text)) return text.toLowerCase();
  throw invalid(
    "AGENTMATIC_WEBHOOK_HOSTS",
    `entry ${index + 1} must be a host without scheme, path or wildcard, as in hooks.example.com or localhost:8080`,
  );
}
