/** Says whose data a run, thread, schedule or memory item holds. Isolation, erasure and export all start from this. */
import { invalid } from "../errors.ts";

/** The tenant and the person that a record belongs to. `encrypted()` encrypts these fields. None may be a secret. */
export interface Owner {
  /** Who made the request. Together with `user` it names the tenant; alone, it may be a tenant, a person or a service. */
  readonly caller?: string;
  /** The person that the request acts for, unique within the tenant. Erasure and export find data by this name. */
  readonly user?: string;
  /** The tenant, whatever `caller` says, or "" for none. Servers set it from the request's credentials. */
  readonly tenant?: string;
  /**
   * With `user`, a run's `ctx.store` writes items that only this user can read, and its cached results are the user's too.
   * The tenant's shared items stay readable. With `tenant`, its users share both. A graph's own `memoryScope` overrides this.
   * Default: `AGENTMATIC_MEMORY_SCOPE`, or else `user`, but without the right to hide another writer's shared item.
   */
  readonly memoryScope?: "tenant" | "user";
}

/** Any object with an owner's fields, such as a run spec, a context or a thread record. */
export type Owned = { readonly [Field in keyof Owner]?: Owner[Field] | undefined };

export const ownerFields = ["caller", "user", "tenant", "memoryScope"] as const;

/** Reserved for LangGraph's threads and for the records of the LangGraph API. */
const reservedTenant = "lg";
const tenantNamePattern = /^[\w.@-]{1,64}$/;

/** Copies the owner's fields. Whatever continues or derives from a record must inherit all of them. */
export function ownerOf({ caller, user, tenant, memoryScope }: Owned): Owner {
  return {
    ...(caller && { caller }),
    ...(user && { user }),
    ...(tenant !== undefined && { tenant }),
    ...(memoryScope && { memoryScope }),
  };
}

/** Returns the tenant that an owner states. A lone `caller` states none: only its thread's ID can show it is a tenant. */
export function tenantOf({ caller, user, tenant }: Owned): string | undefined {
  if (tenant !== undefined) return tenant || undefined;
  return user && caller && isTenantName(caller) ? caller : undefined;
}

/** Like `tenantOf`, except that a `caller` equal to the `user` is a person and not a tenant, since people may share a thread. */
export function namedTenant(owner: Owned): string | undefined {
  return owner.tenant === undefined && owner.caller === owner.user ? undefined : tenantOf(owner);
}

/** The places where a request can name its tenant. */
export interface TenantSources {
  /** The tenant that the server has established, from the caller's token or else from `contextOf`. */
  readonly confinedTo?: string | undefined;
  readonly tenant?: string | undefined;
  readonly context?: Owned | undefined;
}

/**
 * Returns the tenant of a request, or undefined for the operator. The server's word overrides the request's.
 *
 * @throws `InvalidArgument` if `tenant` and `context.tenant` differ.
 */
export function resolveTenant({ confinedTo, tenant, context }: TenantSources): string | undefined {
  if (confinedTo !== undefined) return confinedTo;
  if (tenant === undefined) return namedTenant(context ?? {});
  // The LangGraph API keeps its records under a reserved tenant, and names their owner in the context.
  if (context?.tenant && context.tenant !== tenant && tenant !== reservedTenant)
    throw invalid("context.tenant", "differs from tenant; pass only one of them");
  return tenant;
}

/** Whether both name a tenant, and not the same one. */
export function isOtherTenant(owner: Owned | undefined, caller: Owned): boolean {
  const [own, named] = [namedTenant(owner ?? {}), namedTenant(caller)];
  return own !== undefined && named !== undefined && own !== named;
}

/** Whether a call that names `owner` may address the record. A user's name is unique only within a tenant. */
export function belongsTo(record: Owned, owner: Owned): boolean {
  const { user, tenant, caller } = owner;
  if (user === undefined && tenant === undefined) return caller === undefined || caller === record.caller;
  return tenantOf(record) === tenantOf(owner) && (user === undefined || user === record.user);
}

/** Returns what a repeated submission must have in common with the first, besides its input. */
export function describeSubmitter(owner: Owned, start: unknown): string {
  return JSON.stringify([tenantOf(owner), owner.user ?? owner.caller, start]);
}

export function isSameOwner(a: Owned, b: Owned): boolean {
  return (a.user ?? a.caller) === (b.user ?? b.caller) && tenantOf(a) === tenantOf(b);
}

/** Returns the user whose private memories and cached results a run uses, if it does not share its tenant's. */
export function memoryUserOf({ user, memoryScope }: Owned): string | undefined {
  return memoryScope === "tenant" ? undefined : user;
}

/** Prepares the result of `contextOf` to be spread over a request's context. If it names anyone, it also decides the tenant. */
export function overridingOwner<Context extends Owned>(known: Context): Context {
  return known.caller || known.user ? { caller: undefined, tenant: undefined, ...known } : known;
}

/** Returns the owner of a request that a tenant's credentials made. A `caller` that it names is one of its people. */
export function ownerInTenant(tenant: string, { caller, user }: Owned = {}): Owner {
  const person = user ?? (caller === tenant ? undefined : caller || undefined);
  return { caller: tenant, tenant, ...(person !== undefined && { user: person }) };
}

/** Throws `InvalidArgument` for an empty user, which would own nothing, or an invalid tenant. */
export function checkOwner({ caller, user, tenant, memoryScope = "tenant" }: Owned): void {
  if (memoryScope !== "tenant" && memoryScope !== "user") throw invalid("memoryScope", "must be one of tenant, user");
  if (memoryScope === "user" && !user) throw invalid("user", 'is required with memoryScope: "user"');
  if (user === "") throw invalid("user", "must not be empty; omit it if the request has no user");
  if (tenant) checkTenant("tenant", tenant);
  if (tenant === undefined && user && caller && caller !== user) checkTenant("caller", caller);
}

/**
 * Throws `InvalidArgument` if the name is unsafe as an ID prefix. Long names are not echoed: they may be misplaced
 * tokens.
 */
export function checkTenant(field: string, tenant: string): void {
  if (typeof tenant !== "string") throw invalid(field, "must be a string");
  if (isTenantName(tenant)) return;
  if (tenant === reservedTenant)
    throw invalid(field, `"${tenant}" is reserved for LangGraph threads; choose another name`);
  const label = tenant.length < 16 ? `"${tenant}"` : "it";
  throw invalid(field, `${label} must consist of 1 to 64 letters, digits or the characters . _ - @ to name a tenant`);
}

function isTenantName(name: string): boolean {
  return name !== reservedTenant && tenantNamePattern.test(name);
}
