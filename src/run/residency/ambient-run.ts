/**
 * Carries a run's residency rule and owner along the async call chain of its code, to the runs and requests that the code
 * starts. Unlike the node context, it never turns a call into a subgraph.
 */
import type { Logger } from "../../ports.ts";
import { findBuiltinModule } from "../../util/optional-runtime-apis.ts";
import type { Owner } from "../owner.ts";
import type { ResidencyRule } from "../run-record.ts";
import type { Metrics } from "../telemetry/metrics/metrics-interface.ts";
import type { OutboundEvent } from "./outbound/outbound-event.ts";
import type { ZoneTable } from "./zones.ts";

export interface AmbientRun {
  readonly runId: string;
  readonly residency: ResidencyRule | undefined;
  /** The region and the custom zones of the process that executes the run. */
  readonly region: string;
  readonly zones: ZoneTable | undefined;
  /** The user that the LangGraph API authenticated when it created the run. */
  readonly authUser?: unknown;
  readonly logger: Logger;
  readonly metrics: Metrics;
  /** Includes the tenant, which may have to be read from the store. */
  resolveOwner(): Promise<Owner>;
  /** Call this before using a cache, which may hold the results of someone who has been erased. Absent without a store. */
  readonly clearIfErased?: ((cache: { clear(erasureId: string): Promise<void> }) => Promise<void>) | undefined;
  /** Adds an entry to the run's audit record, if it has one. Never rejects. */
  readonly audit: ((event: OutboundEvent) => Promise<void>) | undefined;
  /** Set on the copy of the run `by` that `inDeclaredRegion` makes. */
  readonly declared?: { readonly region: string; readonly by: AmbientRun };
}

interface AsyncStorage {
  run<T>(run: AmbientRun | undefined, body: () => T): T;
  getStore(): AmbientRun | undefined;
}

// A graph module may bring its own copy of this package, which must see the same run.
const key = Symbol.for("agentmatic.ambient-run");
/** The storage of the run that `outsideRun` has left. */
const leftKey = Symbol.for("agentmatic.left-run");
const globals = globalThis as Partial<Record<typeof key | typeof leftKey, AsyncStorage | undefined>>;

/** Returns the run whose code is executing. Work that the run left behind, such as a timer, still belongs to it. */
export function ambientRun(): AmbientRun | undefined {
  return globals[key]?.getStore();
}

/** False until the first run with a rule or an owner starts, and always in runtimes without `node:async_hooks`. */
export function hasAmbientRuns(): boolean {
  return globals[key] !== undefined;
}

export function withAmbientRun<T>(run: AmbientRun, body: () => T): T {
  globals[key] ??= createStorage();
  return globals[key] ? globals[key].run(run, body) : body();
}

/** Calls a model or server that has a declared region. The outbound guard assumes it for hosts that are not in the host table. */
export function inDeclaredRegion<T>(region: string | undefined, call: () => T): T {
  const run = region ? ambientRun() : undefined;
  if (!run?.residency) return call();
  return withAmbientRun(Object.create(run, { declared: { value: { region, by: run.declared?.by ?? run } } }), call);
}

/**
 * Calls `body` as the application instead of the current run: it inherits no residency rule, tenant or user, and the
 * outbound guard ignores its requests unless the process is pinned. Use it for shared background work that a node starts.
 *
 * @example
 * outsideRun(() => setInterval(refreshExchangeRates, 60_000));
 */
export function outsideRun<T>(body: () => T): T {
  const run = ambientRun();
  if (!run) return body();
  globals[leftKey] ??= createStorage();
  return globals[leftKey]!.run(run, () => withoutAmbientRun(body));
}

/**
 * Calls `body` as part of `run`, unless that run's own code has left it through `outsideRun`. A queue that several runs share may
 * execute one run's job in the async context of another.
 */
export function restoreAmbientRun<T>(run: AmbientRun | undefined, body: () => T): T {
  const current = ambientRun() ?? globals[leftKey]?.getStore();
  return current === run ? body() : globals[key]!.run(run, body);
}

/** Like `outsideRun`, for the package's own work. */
export function withoutAmbientRun<T>(body: () => T): T {
  return ambientRun() ? globals[key]!.run(undefined, body) : body();
}

function createStorage(): AsyncStorage | undefined {
  const hooks = findBuiltinModule<{ AsyncLocalStorage: new () => AsyncStorage }>("node:async_hooks");
  return hooks && new hooks.AsyncLocalStorage();
}
