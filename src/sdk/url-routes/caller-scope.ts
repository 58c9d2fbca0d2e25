/** Confines a URL client's call to the tenant and user of its credentials. */

import { attributeRequest } from "../../run/auth/attribute-request.ts";
import type { Principal } from "../../run/auth/principal.ts";
import { type FindStoredId, TenantNamespace } from "../../run/auth/tenant-isolation.ts";
import { mapErrorRunId } from "../../run/errors/idempotent-retry-advice.ts";
import { checkId, withoutZone, zoned, zoneOf } from "../../run/ids.ts";
import { checkTenant, namedTenant, ownerOf, tenantOf } from "../../run/owner.ts";
import { checkObject, isObject } from "../../run/request/field-validators.ts";
import type { CallerContext } from "../../run/request/normalize-run-context.ts";
import type { SignalOptions } from "../../run/request/signal-request.ts";
import type { RunRecord } from "../../run/run-record.ts";
import { loadThreadRecord } from "../../run/store/thread-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { callerSubject, type InvokeConfig, type WithSubject } from "../state-graph/config/invoke-config.ts";
import { readOwnRun } from "../state-graph/execute-run-call.ts";
import { checkThreadIsInTenant } from "../state-graph/stored-runs.ts";
import type { CallBody } from "../url-client/protocol.ts";
import { denied, useBackendAdvice } from "./end-user-limits.ts";

/** A call's options, with the IDs and the owner that the store has. */
export type ScopedConfig = InvokeConfig & WithSubject & { readonly threadId: string; readonly staff?: boolean };

/** A principal without an end user is a backend, which vouches for the users that it names. */
export class CallerScope {
  readonly principal: Principal;
  /** The result of the server's `contextOf`, which overrides the call's options. */
  readonly context: CallerContext;
  readonly #namespace: TenantNamespace | undefined;
  readonly #findStoredId: FindStoredId;

  constructor(principal: Principal, context: CallerContext, findStoredId: FindStoredId) {
    const { tenant } = principal;
    this.principal = principal;
    this.context = context;
    this.#findStoredId = findStoredId;
    if (tenant !== undefined) checkTenant("tenant", tenant);
    this.#namespace = tenant === undefined ? undefined : new TenantNamespace(tenant);
  }

  /** Throws `PermissionDenied` if the options name another tenant or user than the credentials allow. */
  async scopeConfig(given: InvokeConfig & { readonly staff?: boolean }): Promise<ScopedConfig> {
    const threadId = given.threadId ?? given.configurable?.thread_id;
    checkId("threadId", threadId);
    return {
      ...this.#withOwner(given),
      threadId: await this.#toStoredId("threadId", threadId),
      ...(given.runId !== undefined && { runId: await this.#toStoredId("runId", given.runId) }),
    };
  }

  #withOwner(given: InvokeConfig & { readonly staff?: boolean }): InvokeConfig & WithSubject {
    const { tenant, user: endUser } = this.principal;
    if (tenant !== undefined && (given.tenant ?? tenant) !== tenant)
      throw denied("tenant", "these credentials belong to another tenant");
    if (endUser !== undefined) checkEndUserConfig(given, endUser, tenant);
    const { context: options, key, subject } = attributeRequest(this.principal, { context: given }, this.context);
    return { ...options, ...(key !== undefined && { key }), [callerSubject]: subject };
  }

  async #toStoredId(kind: "runId" | "threadId", id: string): Promise<string> {
    const { tenant } = this.principal;
    return tenant === undefined ? id : await this.#findStoredId(tenant, kind, id);
  }

  /** Names the thread of a submitted run that has none. An end user's must have the form that `checkThread` requires. */
  withDefaultThread(given: InvokeConfig, graph: string): InvokeConfig {
    const { user } = this.principal;
    const { runId, threadId } = given;
    if (threadId !== undefined) return given;
    checkId("runId", runId);
    const prefix = user === undefined ? "" : `user:${user}/${encodeURIComponent(graph)}:`;
    return { ...given, threadId: zoned(zoneOf(runId), prefix + withoutZone(runId)) };
  }

  /** Returns the options of a handle's call, with the thread of its run. Throws `NotFound` unless the run is the caller's. */
  async scopeRunCall(saver: Saver, { config: given, graph }: CallBody): Promise<ScopedConfig> {
    const { runId } = given as InvokeConfig;
    checkId("runId", runId);
    const config = { ...this.#withOwner(given), threadId: runId, runId: await this.#toStoredId("runId", runId) };
    const { spec } = await readOwnRun(saver, graph, config, this.principal.user !== undefined);
    return { ...config, threadId: spec.threadId };
  }

  /** A signal's options name its sender, for erasure and export. Throws like `scopeConfig`. */
  scopeSignal(options: SignalOptions): SignalOptions {
    checkObject("options", options);
    const { memoryScope: _scope, ...sender } = ownerOf(this.#withOwner(ownerOf(options)));
    const { caller: _caller, tenant: _tenant, ...rest } = options;
    return { ...rest, ...sender };
  }

  /**
   * Throws `PermissionDenied` if the caller is an end user, and the thread is not theirs or not this graph's. A channel that is
   * private in one graph may be public in another.
   *
   * A thread without runs must have the user and the graph in its ID. So end users cannot race for an ID, take one that a backend
   * will use for someone else, or put two graphs on one thread with simultaneous calls.
   *
   * A backend whose tenant comes from `contextOf` gets `NotFound` for a thread of no tenant, or `AlreadyExists` if it sends input.
   */
  async checkThread(saver: Saver, config: ScopedConfig, graph: string, isInput: boolean): Promise<void> {
    const { user: endUser } = this.principal;
    const { threadId } = config;
    if (endUser === undefined) {
      // A token's IDs have its prefix, or have been found to be its own.
      const confinedTo = this.principal.tenant === undefined ? namedTenant(this.context) : undefined;
      if (confinedTo !== undefined)
        await checkThreadIsInTenant(saver, threadId, confinedTo, isInput ? "AlreadyExists" : "NotFound");
      return;
    }
    const tenant = tenantOf(config);
    // A tenant's name has no colon, so the prefix of a user without a tenant is outside all tenants.
    const userPrefix = `${tenant === undefined ? "" : `${tenant}/`}user:${endUser}/`;
    const graphPrefix = `${userPrefix}${encodeURIComponent(graph)}:`;
    // Comparing up to the last slash keeps the user "a" out of the threads of the user "a/b".
    const localId = withoutZone(threadId);
    const namesUser = localId.slice(0, localId.lastIndexOf("/") + 1) === userPrefix;
    const [run] = await saver.listRuns({ threadId, limit: 1, omitInput: true });
    const isAllowed = run
      ? run.spec.graph.name === graph && (namesUser || (await isThreadOf(saver, run, endUser, tenant)))
      : namesUser && localId.startsWith(graphPrefix);
    if (isAllowed) return;
    const example = zoned(zoneOf(threadId), `${graphPrefix}NAME`);
    const advice = `Name a new one "${this.#namespace?.toTenantId(example) ?? example}", with no slash in NAME`;
    throw denied("threadId", `this is not a thread of "${graph}" for the user of these credentials. ${advice}`);
  }

  /** Translates the IDs in a state snapshot, a checkpoint's config or a `checkpoints` event, so that they can be passed back. */
  toCallerIds(snapshot: unknown): unknown {
    const toTenantId = this.#namespace?.toTenantId;
    if (!toTenantId || !isObject(snapshot)) return snapshot;
    const entries = Object.entries(snapshot).map(([field, value]) => {
      if (idFields.includes(field) && typeof value === "string") return [field, toTenantId(value)];
      if (field === "tasks" && Array.isArray(value)) return [field, value.map((task) => this.toCallerIds(task))];
      return [field, fieldsWithIds.includes(field) ? this.toCallerIds(value) : value];
    });
    return Object.fromEntries(entries);
  }

  toCallerError(thrown: unknown): unknown {
    return this.#namespace ? mapErrorRunId(thrown, this.#namespace.toTenantId) : thrown;
  }
}

const idFields = ["runId", "run_id", "thread_id"];
const fieldsWithIds = ["config", "parentConfig", "configurable", "metadata", "state"];

/** A user's name is unique only within a tenant. A child's thread is as private as a subgraph's state. */
async function isThreadOf(
  saver: Saver,
  { spec }: RunRecord,
  user: string,
  tenant: string | undefined,
): Promise<boolean> {
  const record = await loadThreadRecord(saver, spec.threadId);
  const owner = record?.user === undefined ? spec : record;
  return owner.user === user && tenantOf(owner) === tenant && !spec.parent;
}

function checkEndUserConfig(
  given: InvokeConfig & { staff?: boolean },
  endUser: string,
  tenant: string | undefined,
): void {
  if (endUser === "") throw denied("user", `these credentials name no user. ${useBackendAdvice}`);
  if ((given.user ?? endUser) !== endUser)
    throw denied("user", `an end user cannot act for another. ${useBackendAdvice}`);
  if (![undefined, endUser, tenant].includes(given.caller))
    throw denied("caller", `an end user cannot act for another. ${useBackendAdvice}`);
  if (given.tenant && given.tenant !== tenant)
    throw denied("tenant", `an end user cannot choose a tenant. ${useBackendAdvice}`);
  // It would override `AGENTMATIC_MEMORY_SCOPE`, and let one user write the memories that all others read.
  if (given.memoryScope === "tenant")
    throw denied("memoryScope", `an end user cannot choose "tenant". ${useBackendAdvice}`);
  if (given.staff) throw denied("staff", `an end user cannot act as staff. ${useBackendAdvice}`);
}
