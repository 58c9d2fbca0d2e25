import { type Owned, type Owner, ownerOf } from "../owner.ts";

/**
 * The queue key of runs that nodes start. Under their parent's key, they could wait forever for a concurrency slot that
 * the parent holds.
 */
const nestedQueueKey = "nested-runs";

/** Returns the owner of a run that a node starts: what the call states, completed from the node's own run. */
export function inheritOwner(parent: Owner, stated: Owned, threadId = ""): Owner {
  const { caller, user, tenant } = stated;
  const ownsThread = caller !== undefined && threadId.replace(/^[a-z0-9-]+::/, "").startsWith(`${caller}/`);
  const callerIsTenant = ownsThread || (user !== undefined && user !== caller);
  const statedTenant = tenant ?? (callerIsTenant || !parent.tenant ? caller : undefined);
  const isOtherOwner = statedTenant !== undefined && statedTenant !== (parent.tenant || parent.caller);
  return isOtherOwner ? ownerOf(stated) : { ...parent, ...ownerOf(stated) };
}

interface OwnedRequest {
  readonly threadId?: string | undefined;
  readonly key?: string | undefined;
  readonly context?: Owned | undefined;
}

/** Applies `inheritOwner` to a request for a run. */
export function withInheritedOwner<Request extends OwnedRequest>(parent: Owner, request: Request): Request {
  if (Object.keys(parent).length === 0) return request;
  const { context = {}, threadId, key = context.caller ?? nestedQueueKey } = request;
  return { ...request, key, context: { ...context, ...inheritOwner(parent, context, threadId) } };
}
