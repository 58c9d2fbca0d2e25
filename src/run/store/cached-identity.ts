import { zoneOf } from "../ids.ts";

interface Identifiable<Identity> {
  readonly zones?: ReadonlyMap<string, unknown> | undefined;
  identity(id?: string): Promise<Identity>;
}

/** Holds results and not promises, which an edge runtime cannot share between requests. */
const identitiesByZone: WeakMap<object, Map<string | undefined, unknown>> = new WeakMap();

/** Like `store.identity(id)`, which is a query every time. A store's ID, zone and region do not change while it is in use. */
export async function cachedIdentity<Identity>(store: Identifiable<Identity>, id?: string): Promise<Identity> {
  const zone = store.zones && id !== undefined ? zoneOf(id) : undefined;
  const known = identitiesByZone.get(store) ?? new Map<string | undefined, unknown>();
  if (!known.has(zone)) identitiesByZone.set(store, known.set(zone, await store.identity(id)));
  return known.get(zone) as Identity;
}
