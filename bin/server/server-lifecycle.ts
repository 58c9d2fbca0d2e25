/** The life of `agentmatic serve`, from reading the project to a graceful shutdown. */

import process from "node:process";
import { serveRuns } from "../../adapters/cluster/mod.ts";
import { langGraphFetch } from "../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { type OidcOptions, requireSignIn } from "../../adapters/host/auth/oidc-sign-in.ts";
import { environment } from "../../adapters/host/config/environment.ts";
import { formatFrom, levelFrom } from "../../adapters/host/logging/log-settings.ts";
import { stderrLogger } from "../../adapters/host/logging/stderr-logger.ts";
import { formatAddress } from "../../adapters/host/network/address.ts";
import { tlsFrom } from "../../adapters/host/options/tls-options.ts";
import { startTelemetry } from "../../adapters/host/telemetry/telemetry.ts";
import { invalid } from "../../src/errors.ts";
import type { Logger } from "../../src/ports.ts";
import { locateProcess } from "../../src/run/residency/outbound/pinned-rule.ts";
import { isSetByProject } from "../loader/env-files.ts";
import { defaultModule, findDefaultModule } from "../project/load-graphs.ts";
import { accessFrom } from "../settings/auth-options.ts";
import { chooseServerAddress } from "../settings/listen-address.ts";
import { oidcFrom } from "../settings/oidc-options.ts";
import { type AccessSettings, accessPolicy, mayListenPublicly } from "./access-policy.ts";
import { connectCluster, frontsCluster, startLocalCluster } from "./connect-or-start-cluster.ts";
import { LangGraphListeners } from "./langgraph-listeners.ts";
import type { ServeFlags } from "./serve-flags.ts";
import { langGraphPath, loadApiOptions, mountLangGraphApi, openProject, type ServedProject } from "./served-project.ts";
import { ServerHealth } from "./server-health.ts";
import { listenForStopSignal } from "./stop-signal.ts";
import type { WorkerCommand } from "./worker-process.ts";

/** Time for requests to finish at shutdown. Streams are then cut, and their clients reconnect to another replica. */
const requestGraceMs = 5000;

/** Serves until SIGINT or SIGTERM. Only a server that fronts a cluster can do without a module. */
export async function runServer(given: string | undefined, flags: ServeFlags, worker: WorkerCommand): Promise<void> {
  const waitForStop = listenForStopSignal();
  const env = environment();
  locateProcess(flags);
  const module = given ?? (frontsCluster(flags) ? findDefaultModule : defaultModule)(env, process.cwd());
  const project = module === undefined ? undefined : openProject(module);
  const logger = stderrLogger(levelFrom(env), formatFrom(env, process.stderr.isTTY));
  const oidc = oidcFrom(flags, environment());
  const settings = await accessSettings(flags, project, oidc, logger);
  const { runsApi, langGraphApi } = accessPolicy(settings);
  // The AGENTMATIC_TLS_* variables identify this process to workers, so only flags configure its own port.
  const tls = tlsFrom({}, flags);
  const limits = { connectionsMax: flags.maxConnections, clientConnectionsMax: flags.maxClientConnections };
  const { listen, rootListen } = settings;
  if (rootListen && !project) throw invalid("--langgraph-listen", "requires a module or langgraph.json");
  await using listeners = new LangGraphListeners({
    listen,
    rootListen,
    tls,
    logger,
    ...limits,
    hasLocalWorkers: !frontsCluster(flags),
  });
  await listeners.open();
  const api = project && { ...(await loadApiOptions(project)), ...langGraphApi };
  const telemetry = await startTelemetry();
  const cluster =
    project && !frontsCluster(flags)
      ? await startLocalCluster(flags, { worker, module: project.path, logger })
      : await connectCluster(flags, logger);
  const { coordinator } = cluster;
  coordinator.loadedPlans = api?.graphs.map(({ plan }) => plan) ?? [];
  await coordinator.declareSchedules(coordinator.loadedPlans).catch(async (thrown: unknown) => {
    await cluster.close();
    throw thrown;
  });

  const langGraph =
    api && langGraphFetch(coordinator, { ...api, basePath: langGraphPath, selfCallKey: listeners.selfCallKey });
  const mounts = langGraph && mountLangGraphApi(project, langGraph);
  if (mounts) listeners.serve(mounts[langGraphPath]);
  const health = new ServerHealth(coordinator, telemetry);
  const server = await serveRuns({
    ...runsApi,
    ...(tls && { tls }),
    listen: await listeners.takeMainAddress(),
    coordinator,
    console: flags.console ?? false,
    oidc,
    limits,
    mounts,
    probes: health.probes,
  });
  const operations = flags.metrics ? await health.listen(flags.metrics) : undefined;
  const address = formatAddress(server.address);
  const metrics = operations ? formatAddress(operations.address) : "none";
  console.log(`agentmatic listening on ${address} (metrics ${metrics}) store=${coordinator.saver.kind}`);
  const url = `${tls ? "https" : "http"}://${address}`;
  if (api) console.log(`LangGraph API: ${url}${langGraphPath}`);
  if (listeners.rootUrl) console.log(`LangGraph API at the root: ${listeners.rootUrl}`);
  if (flags.console) console.log(`console: ${url}/console`);

  await waitForStop();
  logger.log("info", "Server is stopping; accepted runs stay in the store");
  await Promise.all([
    operations?.close(),
    listeners.closeRoot(requestGraceMs),
    server.close({ graceMs: requestGraceMs }),
  ]);
  health.close();
  await cluster.close();
  await telemetry.close();
}

async function accessSettings(
  flags: ServeFlags,
  project: ServedProject | undefined,
  oidc: OidcOptions | undefined,
  logger: Logger,
): Promise<AccessSettings> {
  const settings = {
    config: project?.config,
    // Sign-in alone must close the LangGraph API too.
    access: accessFrom(flags, environment(), logger) ?? (oidc && requireSignIn),
    requiresClientCertificate: Boolean(flags.tlsCa),
    allowUnauthenticated: flags.allowUnauthenticated,
    origins: flags.origins,
    rootListen: flags.langgraphListen,
  };
  if (flags.listen !== undefined) return { ...settings, listen: flags.listen };
  const isPublic = mayListenPublicly(settings);
  const { listen, notice } = await chooseServerAddress(environment(), {
    isPublic,
    isFromProject: isSetByProject("PORT"),
  });
  if (notice) console.error(notice);
  return { ...settings, listen };
}
