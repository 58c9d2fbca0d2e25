/** Puts a principal's names on its requests, so that every protocol stores the same owner, queue key and subject. */
import { type Owned, ownerInTenant } from "../owner.ts";

/** The fields of a `Principal` that say who it is. */
export interface Identity {
  /** The name of the credentials, which is recorded with their answers. */
  readonly subject?: string | undefined;
  readonly tenant?: string | undefined;
  /** The end user to whom the request is confined. Only the URL client and the LangGraph API have end users. */
  readonly user?: string | undefined;
}

/** The fields of a request that say who sent it. */
interface Attributed {
  /** Names the owner of the run. */
  readonly context?: Owned | undefined;
  /** The queue key, which limits and fair scheduling count by. */
  readonly key?: string | undefined;
  readonly subject?: string | undefined;
}

/**
 * Returns a copy of the request in which the authenticated identity replaces what the request claims about its sender. A field that
 * the identity does not determine keeps the request's value.
 *
 * @param serverContext The result of the server's `contextOf`, unless the request already has it.
 */
export function attributeRequest<Request extends Attributed>(
  identity: Identity,
  request: Request,
  serverContext?: Owned,
): Request & Attributed {
  const { subject, tenant, user } = identity;
  const key = tenant ?? user;
  const changesOwner = key !== undefined || serverContext !== undefined;
  return {
    ...request,
    ...(changesOwner && { context: resolveOwner(identity, request.context, serverContext) }),
    ...(key !== undefined && { key }),
    ...(subject !== undefined && { subject }),
  };
}

/** Each source overrides those before it: the request's claim, the end user, the server's `contextOf`, and the tenant. */
function resolveOwner({ tenant, user }: Identity, claimed: Owned | undefined, serverContext: Owned | undefined): Owned {
  // The empty tenant states that the user has none, so that a request cannot claim one.
  const endUser = user === undefined ? {} : { caller: user, user, tenant: "" };
  const context = { ...claimed, ...endUser, ...serverContext };
  return tenant === undefined ? context : { ...context, ...ownerInTenant(tenant, context) };
}
