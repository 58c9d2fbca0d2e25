/** What a route knows about the server and the caller. */
import { AgentmaticError, invalid } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { checkId, zoned, zoneOf } from "../../run/ids.ts";
import type { CallerContext } from "../../run/request/normalize-run-context.ts";
import type { RunsApi } from "../../run/runs-api.ts";
import type { DataApi } from "../../run/thread-search-and-store-api.ts";
import type { EmbeddingIndex } from "../../store/long-term-store.ts";
import type { ServedGraph } from "../graphs/served-graph-inspector.ts";
import type { RecordStore } from "../record-store.ts";
import type { RunNotifier } from "../streams/run-notifier.ts";
import type { Authorizer } from "./authorizer.ts";

/** The services, restricted to a caller's tenant, permissions and residency rule. */
export interface CallerScope {
  readonly runs: RunsApi;
  readonly data: DataApi;
  readonly records: RecordStore;
  readonly auth: Authorizer;
  readonly context: CallerContext;
  /** The residency zone of the caller's threads, or "". */
  readonly zone: string;
  /** Throws if the caller's residency rule excludes the embedding model's region. */
  readonly checkRegion: (region: string | undefined) => void;
  /** Throws if the caller's token is no longer valid. */
  readonly reauthorize?: (() => Promise<void>) | undefined;
}

export interface ApiCall extends CallerScope {
  readonly graphs: ReadonlyMap<string, ServedGraph>;
  readonly ports: Ports;
  readonly notifier: RunNotifier;
  readonly storeIndex: EmbeddingIndex | undefined;
  /** Logs an unexpected error. */
  readonly onError: (thrown: unknown) => void;
}

export interface ApiEnv {
  Variables: { call: ApiCall };
}

/** LangGraph clients choose plain UUIDs, so the server adds and removes the zone prefix. */
export function toStoredId(call: ApiCall, id: string): string {
  checkId("id", id);
  if (!mayAddress(call, id)) throw invalid("id", 'must not contain "/" or "::"');
  return zoneOf(id) === "" ? zoned(call.zone, id) : id;
}

/** An end user must not name a tenant or a zone through an ID's prefix. */
export function mayAddress({ auth }: ApiCall, publicId: string): boolean {
  return !auth.user || !/\/|::/.test(publicId);
}

export function toPublicId({ zone }: ApiCall, id: string): string {
  return zoneOf(id) === zone ? id.slice(zoned(zone, "").length) : id;
}

export function toTimestamp(epochMs: number): string {
  return new Date(epochMs).toISOString();
}

/** Also the answer for another user's resource. */
export function notFound(resource: string, id: string): AgentmaticError {
  return new AgentmaticError("NotFound", `${resource} ${id} was not found.`, { details: { resource } });
}

export function ignoreNotFound(thrown: unknown): undefined {
  if (AgentmaticError.is(thrown, "NotFound")) return undefined;
  throw thrown;
}
