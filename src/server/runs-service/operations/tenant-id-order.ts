/**
 * Orders a tenant's runs and threads by their IDs without the tenant's prefix, which is how its token sees them. So an ID means the
 * same position with and without the prefix, and a cursor stays valid after its run or thread is deleted.
 */

import { hasTenantPrefix, withoutZone, zoned, zoneOf } from "../../../run/ids.ts";
import { compareCodePoints } from "../../../storage/checkpoint/code-point-order.ts";

/** The IDs between two others. */
export interface IdRange {
  readonly after: string;
  readonly before?: string;
}

/** A cursor always has the prefix, which shows a token's server that it reveals no other tenant's ID. */
export function toCursor(id: string, tenant: string): string {
  return hasTenantPrefix(id, tenant) ? id : zoned(zoneOf(id), `${tenant}/${withoutZone(id)}`);
}

function withoutTenantPrefix(id: string, tenant: string): string {
  return hasTenantPrefix(id, tenant) ? zoned(zoneOf(id), withoutZone(id).slice(tenant.length + 1)) : id;
}

/** Returns the IDs of a zone that follow `cursor`: those with the tenant's prefix, and the others on both sides of them. */
export function rangesAfter(
  cursor: string,
  zone: string,
  tenant: string,
): { readonly prefixed: IdRange; readonly others: readonly IdRange[] } {
  const position = withoutTenantPrefix(cursor, tenant);
  // "0" comes right after "/".
  const [start, end] = [zoned(zone, `${tenant}/`), zoned(zone, `${tenant}0`)];
  const lastPrefixed = `${start}\u{10ffff}`;
  const isPastZone = compareCodePoints(position, zoned(zone, "")) > 0;
  const after = zoneOf(position) === zone ? start + withoutZone(position) : isPastZone ? end : start;
  const beyond = { after: compareCodePoints(position, lastPrefixed) > 0 ? position : lastPrefixed };
  return {
    prefixed: { after, before: end },
    others: compareCodePoints(position, start) < 0 ? [{ after: position, before: start }, beyond] : [beyond],
  };
}

export function isInRange(id: string, { after, before }: IdRange): boolean {
  return compareCodePoints(id, after) > 0 && (before === undefined || compareCodePoints(id, before) < 0);
}

export function compareInTenant(a: string, b: string, tenant: string): number {
  return compareCodePoints(withoutTenantPrefix(a, tenant), withoutTenantPrefix(b, tenant));
}

/** Returns the first `limit` IDs or records of a range that `accepts`. `read` returns a page in ID order, and may overshoot the range. */
export async function readRange<Item>(
  range: IdRange,
  limit: number,
  source: {
    read(after: string): Promise<readonly Item[]>;
    idOf(item: Item): string;
    accepts(item: Item): Promise<boolean>;
  },
): Promise<Item[]> {
  const found: Item[] = [];
  for (let { after } = range; ; ) {
    const page = await source.read(after);
    for (const item of page) {
      after = source.idOf(item);
      if (!isInRange(after, range)) return found;
      if ((await source.accepts(item)) && found.push(item) === limit) return found;
    }
    if (page.length < limit) return found;
  }
}
