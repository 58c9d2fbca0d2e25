/** Builds the peer options from flags and the environment. */
import { type Env, splitList } from "../../adapters/host/config/environment.ts";
import { normalizePem, readTextFile } from "../../adapters/host/config/read-text-file.ts";
import type { EtcdSettings, PeerOptions } from "../../adapters/host/options/peer-options.ts";
import { jwtFrom } from "../settings/auth-options.ts";
import { queueFrom } from "../settings/queue-flags.ts";
import { webhooksFrom } from "../settings/webhook-options.ts";
import type { Flags } from "../settings/worker-flags.ts";

/** Returns undefined without --peers. Throws `InvalidArgument`. */
export function peerOptionsFrom(flags: Flags, env: Env): PeerOptions | undefined {
  const { peers, id, consensus, dataDir, newCluster, loadBalancing, takeoverMs, attested } = flags;
  const webhooks = webhooksFrom(env);
  if (!peers) return undefined;
  const queue = queueFrom(flags);
  const endpoints = flags.etcd ?? splitList(env.AGENTMATIC_ETCD ?? "");
  return {
    peers,
    ...(id === undefined ? {} : { id }),
    ...(consensus === undefined ? {} : { consensus }),
    ...(dataDir === undefined ? {} : { dataDir }),
    ...(newCluster === undefined ? {} : { newCluster }),
    ...(flags.console ? { console: true } : {}),
    ...(attested ? { attested: jwtFrom(flags) ?? true } : {}),
    ...(takeoverMs === undefined ? {} : { takeoverMs }),
    ...(loadBalancing === undefined ? {} : { loadBalancing }),
    ...(queue ? { queue } : {}),
    ...(webhooks ? { webhooks } : {}),
    ...(endpoints.length === 0 ? {} : { etcd: { endpoints, ...etcdCredentials(env) } }),
  };
}

/** Credentials come only from the environment, because other users can see command-line arguments. */
function etcdCredentials(env: Env): Omit<EtcdSettings, "endpoints"> {
  const { AGENTMATIC_ETCD_USER: user, AGENTMATIC_ETCD_PASSWORD: password } = env;
  const files = { ca: "AGENTMATIC_ETCD_CA", cert: "AGENTMATIC_ETCD_CERT", key: "AGENTMATIC_ETCD_KEY" };
  const tls = Object.entries(files).flatMap(([part, name]) =>
    env[name] ? [[part, normalizePem(readTextFile(env[name], name))]] : [],
  );
  return {
    ...(user ? { user } : {}),
    ...(password ? { password } : {}),
    ...(tls.length > 0 ? { tls: Object.fromEntries(tls) } : {}),
  };
}
