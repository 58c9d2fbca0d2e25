/** Defines the flags of `agentmatic serve`. */
import { type Command, InvalidArgumentError, Option } from "commander";
import { splitList } from "../../adapters/host/config/environment.ts";
import type { TlsFlags } from "../../adapters/host/options/tls-options.ts";
import { loadBalancings } from "../../src/cluster/placement/strategies.ts";
import type { AuthFlags } from "../settings/auth-options.ts";
import type { OidcFlags } from "../settings/oidc-options.ts";
import {
  addressOption,
  durationOption,
  integerOption,
  maxConnections,
  maxMs,
  originsOption,
} from "../settings/option-parsers.ts";
import { addQueueFlags, type QueueFlags } from "../settings/queue-flags.ts";
import type { Flags } from "../settings/worker-flags.ts";
import { maxLocalWorkers } from "./local-workers.ts";

type PortFlags = Partial<Pick<Flags, "listen" | "metrics" | "origins" | "maxConnections" | "maxClientConnections">>;
type ClusterFlags = Pick<Flags, "store" | "region" | "residency" | "attested" | "loadBalancing" | "takeoverMs">;
type LocalWorkerFlags = Pick<Flags, "drainMs" | "threadTtl" | "runTtl">;

export interface ServeFlags
  extends PortFlags,
    AuthFlags,
    OidcFlags,
    TlsFlags,
    ClusterFlags,
    QueueFlags,
    LocalWorkerFlags {
  /** The number of local workers, or the addresses of a cluster's workers. */
  readonly workers?: number | readonly string[];
  readonly langgraphListen?: string;
  readonly dns?: string;
  readonly allowUnauthenticated?: boolean;
  readonly console?: boolean;
}

export function addServeFlags(command: Command): Command {
  const workers = "number of local workers (default: 2), or comma-separated host:port of a cluster's workers or peers";
  const perClient = "maximum open connections from one address, such as a proxy (default: half of all)";
  const takeover = "time before a dead replica's runs are taken over (default: 6000)";
  const balancing = "how to choose the worker for a run (default: least-loaded)";
  command
    .addOption(addressOption("--listen <host:port>", "address of the APIs (default: PORT, or 127.0.0.1:9095)"))
    .addOption(langGraphListenOption())
    .addOption(addressOption("--metrics <host:port>", "address for /healthz, /readyz and /metrics"))
    .option("--store <url>", "store URL (default: from the environment, or SQLite in ./.agentmatic)")
    .addOption(new Option("--workers <n|addresses>", workers).argParser(parseWorkers))
    .option("--dns <name>", "find a cluster's workers in DNS: name:port for A and AAAA records, or a name for SRV")
    .option("--tokens <file>", "require a token from this file; each line is NAME TOKEN ACTION,… [TENANT [ZONE,…]]")
    .option("--jwt-keys <url>", "accept JWTs signed by a key in this JWK Set (URL or file)")
    .option("--jwt-issuer <issuer>", "required iss claim of JWTs")
    .option("--jwt-audience <audience>", "required aud claim of JWTs")
    .option("--oidc-issuer <url>", "sign staff in to the console through this OpenID Connect provider, and log changes")
    .option("--oidc-client-id <id>", "ID of the console's public client at that provider")
    .option("--oidc-scopes <scopes>", "comma-separated scopes to request (default: profile,email,offline_access)")
    .option("--oidc-claims <pairs>", "claims for subject, roles, tenant and residency, such as roles=groups,tenant=org")
    .option("--oidc-roles <pairs>", "permissions of each role, such as support=read+run,auditors=read")
    .option("--tls-cert <file>", "serve --listen over TLS with this certificate; reloaded on change")
    .option("--tls-key <file>", "private key for --tls-cert")
    .option("--tls-ca <file>", "require client certificates from this CA (mTLS)")
    .option("--allow-unauthenticated", "serve other machines without authentication, as behind a proxy that does it")
    .addOption(originsOption())
    .option("--no-console", "do not serve the web console")
    .option("--region <region>", "this server's region; required for runs with a residency rule")
    .option("--residency <zones>", "keep all runs in these comma-separated zones or regions, such as eu")
    .option("--attested", "trust a worker's region only if its certificate or a token from --jwt-issuer attests it")
    .addOption(new Option("--load-balancing <strategy>", balancing).choices(loadBalancings))
    .addOption(integerOption("--takeover-ms <ms>", takeover, maxMs))
    .addOption(integerOption("--max-connections <n>", "maximum open connections (default: 5000)", maxConnections))
    .addOption(integerOption("--max-client-connections <n>", perClient, maxConnections))
    .addOption(integerOption("--drain-ms <ms>", "time for local workers to drain (default: 25000)", maxMs, 0))
    .addOption(durationOption("--thread-ttl <time>", "have local workers delete threads unused for this long"))
    .addOption(durationOption("--run-ttl <time>", "have local workers delete finished runs after this long"));
  return addQueueFlags(command);
}

export function langGraphListenOption(): Option {
  return addressOption("--langgraph-listen <host:port>", "also serve the LangGraph API at the root of this address");
}

function parseWorkers(text: string): number | string[] {
  const count = Number(text);
  if (Number.isInteger(count) && count >= 1 && count <= maxLocalWorkers) return count;
  const addresses = splitList(text);
  if (addresses.length > 0 && addresses.every((address) => address.includes(":"))) return addresses;
  throw new InvalidArgumentError(`It must be a whole number from 1 to ${maxLocalWorkers}, or a list of HOST:PORT.`);
}
