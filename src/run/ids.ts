/**
 * Thread and run IDs. With residency zones an ID starts with its zone (`eu::customer-42`), so that it is never looked
 * up in the wrong store (docs/internals/protocol.md, P26).
 */
import { AgentmaticError, invalid } from "../errors.ts";
import type { Ids } from "../ports.ts";

export const zoneSeparator = "::";
export const maxIdBytes = 256;

const encoder = new TextEncoder();
const zonePattern = /^[a-z][a-z0-9-]{0,31}$/;

/** Returns an ID's zone prefix, or "" if it has none. */
export function zoneOf(id: string): string {
  const at = id.indexOf(zoneSeparator);
  return at < 0 ? "" : id.slice(0, at);
}

export function withoutZone(id: string): string {
  const zone = zoneOf(id);
  return zone === "" ? id : id.slice(zone.length + zoneSeparator.length);
}

export function zoned(zone: string, local: string): string {
  return zone === "" ? local : `${zone}${zoneSeparator}${local}`;
}

/** Whether the ID starts with the tenant's name, as those that its token creates do. Any ID may, so this proves no ownership. */
export function hasTenantPrefix(id: string, tenant: string): boolean {
  return withoutZone(id).startsWith(`${tenant}/`);
}

/** The id of a new run, in the zone of its thread. It shares the thread's tenant prefix, so that the tenant can address it. */
export function newRunId(ids: Ids, threadId = "", tenant?: string): string {
  const prefix = tenant && hasTenantPrefix(threadId, tenant) ? `${tenant}/` : "";
  return zoned(zoneOf(threadId), prefix + (ids.near?.() ?? ids.next()));
}

/** Generates the thread ID for a fork, in the zone of the source thread. */
export function newThreadIdInSameZone(ids: Ids, threadId: string): string {
  return zoned(zoneOf(threadId), ids.next());
}

/** Throws `InvalidArgument`, naming `field`, unless `id` is a usable thread or run id. */
export function checkId(field: string, id: unknown): asserts id is string {
  if (typeof id !== "string" || id === "") throw invalid(field, "must be a non-empty string");
  checkName(field, id);
  const zone = zoneOf(id);
  if (id.includes(zoneSeparator) && !zonePattern.test(zone)) {
    throw invalid(
      field,
      `"${zone}" before "${zoneSeparator}" is not a zone name; in an ID, "${zoneSeparator}" is reserved for the residency zone prefix`,
    );
  }
}

/** Throws `InvalidArgument` for an invalid zone name. */
export function checkZoneName(field: string, zone: string): void {
  if (!zonePattern.test(zone))
    throw invalid(
      field,
      "must be a zone name of up to 32 lower-case letters, digits and dashes, starting with a letter",
    );
}

/** Throws `InvalidArgument` if a name is too long or has characters that are unsafe in records, spans and logs. */
export function checkName(field: string, id: string): void {
  // A UTF-16 code unit takes at most three UTF-8 bytes, so short IDs need no encoding.
  if (id.length * 3 > maxIdBytes && encoder.encode(id).length > maxIdBytes) {
    throw invalid(field, `is longer than ${maxIdBytes} bytes`);
  }
  for (let index = 0; index < id.length; index++) {
    const code = id.charCodeAt(index);
    if (code < 32 || code === 127) throw invalid(field, "has a control character");
  }
  if (!id.isWellFormed()) throw invalid(field, "has an unpaired surrogate");
}

/** Throws `InvalidArgument` if `to` is not a valid ID, and `ResidencyViolation` if the copy would cross zones. */
export function checkCopy(from: string, to: string): void {
  checkId("threadId", to);
  if (zoneOf(from) === zoneOf(to)) return;
  const text = `Cannot copy thread ${from} to ${to}, which is in another zone. Use an ID with the same zone prefix.`;
  throw new AgentmaticError("ResidencyViolation", text, { details: { zone: zoneOf(from) } });
}

/** Throws `ResidencyViolation` unless the ID is in the expected zone. */
export function checkZone(expected: string, what: string, id: string): void {
  const zone = zoneOf(id);
  if (zone !== expected) {
    throw new AgentmaticError(
      "ResidencyViolation",
      `${what}: the ID belongs to zone "${zone}", but this store holds zone "${expected}"; use an ID ${expected ? `that starts with "${expected}${zoneSeparator}"` : "without a zone prefix"}, or the store of the ID's residency zone`,
      { details: { zone, expected } },
    );
  }
}
