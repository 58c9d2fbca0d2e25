/** Converts between the IDs that clients see and stored IDs, which start with the residency zone. */

import { invalid } from "../../../errors.ts";
import { checkId, zoned, zoneOf } from "../../../run/ids.ts";
import type { ApiCall } from "./api-call-context.ts";
import { removeDueTime } from "./delayed-run-ids.ts";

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
  return zoneOf(id) === zone ? removeDueTime(id.slice(zoned(zone, "").length)) : id;
}
