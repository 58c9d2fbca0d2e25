/** Connects the server to its store and to its workers, which it starts unless it fronts a cluster. */

import process from "node:process";
import { ClusterConfig, type ClusterOptions, Coordinator } from "../../adapters/cluster/mod.ts";
import { checkStoreReadable } from "../../adapters/host/check-store-readable.ts";
import { environment } from "../../adapters/host/config/environment.ts";
import { outgoingTokenFrom } from "../../adapters/host/config/outgoing-token.ts";
import { loadSaverWrapper } from "../../adapters/host/config/saver-wrappers-from-env.ts";
import { checkDefaultStoreAllowed } from "../../adapters/host/config/store-url-from-env.ts";
import { tlsFrom } from "../../adapters/host/options/tls-options.ts";
import { openStore } from "../../adapters/open-store/open-store-from-url.ts";
import { invalid } from "../../src/errors.ts";
import type { Logger } from "../../src/ports.ts";
import { setUpStore } from "../../src/storage/checkpoint/custom-saver-format.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { findStore, storeSetting, storeSettingName } from "../project/configured-store.ts";
import { jwtFrom } from "../settings/auth-options.ts";
import { machineLocation } from "../settings/machine-location.ts";
import { queueFrom } from "../settings/queue-flags.ts";
import { webhooksFrom } from "../settings/webhook-options.ts";
import { createDefaultSqliteStore } from "./default-sqlite-store.ts";
import { defaultLocalWorkers, LocalWorkers, type LocalWorkersOptions } from "./local-workers.ts";
import type { ServeFlags } from "./serve-flags.ts";

export interface Cluster {
  readonly coordinator: Coordinator;
  readonly localWorkers?: LocalWorkers;
  close(): Promise<void>;
}

export function frontsCluster({ workers, dns }: ServeFlags): boolean {
  return dns !== undefined || Array.isArray(workers);
}

/** Connects to the workers that `--workers` and `--dns` name. */
export async function connectCluster(flags: ServeFlags, logger: Logger): Promise<Cluster> {
  const { workers = [], dns } = flags;
  if (typeof workers === "number") throw invalid("--workers", "must list addresses when it is combined with --dns");
  if (localWorkerArgs(flags).length > 0 || flags.drainMs !== undefined)
    throw invalid("--thread-ttl, --run-ttl, --drain-ms", "apply to local workers; set them on the cluster's workers");
  const env = environment();
  const tls = tlsFrom(env);
  const token = outgoingTokenFrom(env);
  const options = {
    ...coordinatorOptions(flags, logger),
    workers,
    ...(tls && { tls }),
    ...(token && { token }),
    ...(flags.attested && { attested: jwtFrom(flags) ?? true }),
  };
  const config = dns === undefined ? new ClusterConfig(options) : ClusterConfig.fromDns(dns, options);
  return await connect(config, await openServerStore(await storeSetting(flags, env, process.cwd()), flags, logger));
}

/** Starts workers on this machine. They use SQLite unless a store is configured. */
export async function startLocalCluster(
  flags: ServeFlags,
  { worker, module, logger }: Pick<LocalWorkersOptions, "worker" | "module" | "logger">,
): Promise<Required<Cluster>> {
  if (flags.attested) throw invalid("--attested", "requires --dns or a list of --workers");
  // Rejects invalid flags before any worker has started.
  queueFrom(flags);
  const configured = flags.store || (await findStore(flags, environment(), process.cwd()));
  if (!configured) checkDefaultStoreAllowed(environment(), ".agentmatic/serve.db");
  const store = configured || (await createDefaultSqliteStore("serve.db", flags));
  const saver = await openServerStore(store, flags, logger);
  const region = flags.region === undefined ? [] : [`--region=${flags.region}`];
  const residency = flags.residency === undefined ? [] : [`--residency=${flags.residency}`];
  const localWorkers = new LocalWorkers({
    worker: { ...worker, args: [...worker.args, ...region, ...residency, ...localWorkerArgs(flags)] },
    count: typeof flags.workers === "number" ? flags.workers : defaultLocalWorkers,
    store: typeof store === "string" ? store : undefined,
    drainMs: flags.drainMs,
    module,
    logger,
  });
  await localWorkers.start();
  const { addresses: workers, token } = localWorkers;
  const config = new ClusterConfig({ ...coordinatorOptions(flags, localWorkers.logger), workers, token });
  return { ...(await connect(config, saver, localWorkers)), localWorkers };
}

async function connect(config: ClusterConfig, saver: Saver, localWorkers?: LocalWorkers): Promise<Cluster> {
  const coordinator = new Coordinator({ config, saver });
  localWorkers?.attach(coordinator);
  await coordinator.connect();
  return {
    coordinator,
    async close() {
      await localWorkers?.close();
      await coordinator.close();
      await saver.close();
    },
  };
}

function coordinatorOptions(flags: ServeFlags, logger: Logger): ClusterOptions {
  const { region, residency, takeoverMs, loadBalancing } = flags;
  const queue = queueFrom(flags);
  const webhooks = webhooksFrom(environment());
  return {
    topology: "coordinator-worker",
    logger,
    residency,
    ...(region && { region }),
    ...(takeoverMs && { takeoverMs }),
    ...(loadBalancing && { loadBalancing }),
    ...(queue && { queue }),
    ...(webhooks && { webhooks }),
  };
}

function localWorkerArgs({ threadTtl, runTtl }: ServeFlags): string[] {
  return [
    ...(threadTtl ? [`--thread-ttl=${threadTtl / 1000}s`] : []),
    ...(runTtl ? [`--run-ttl=${runTtl / 1000}s`] : []),
  ];
}

/** Opens the store with the encryption and compression that workers apply in the same environment. */
async function openServerStore(store: Saver | string, flags: ServeFlags, logger: Logger): Promise<Saver> {
  const field = storeSettingName(flags, store);
  const wrap = await loadSaverWrapper(environment(), logger);
  const saver = wrap(typeof store === "string" ? await openStore(store, { logger, field }) : store);
  if (!saver.shared) throw invalid(field, "must be shared with the workers; use SQLite, Postgres, Redis or S3");
  await setUpStore(saver);
  await checkStoreReadable(saver, { ...machineLocation(), ...(flags.region && { region: flags.region }) });
  return saver;
}
