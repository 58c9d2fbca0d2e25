/**
 * Ids of threads and runs as callers see them. Where residency zones are configured an id carries its zone in front
 * (`eu::customer-42`), so that a wrong zone is an error and never a look-up in the wrong place (PROTOCOL.md P26).
 */
import { AgentmaticError, invalid } from "../errors.ts";
import type { Ids } from "../ports.ts";

export const zoneSeparator = "::";
export const idBytesMax = 256;

const encoder = new TextEncoder();
const zoneForm = /^[a-z][a-z0-9-]{0,31}$/;

/** The zone in front of an id, or "" where there is none. */
export function zoneOf(id: string): string {
  const at = id.indexOf(zoneSeparator);
  return at < 0 ? "" : id.slice(0, at);
}

export function zoned(zone: string, local: string): string {
  return zone === "" ? local : `${zone}${zoneSeparator}${local}`;
}

/** The id of a new run, in the zone of its thread. */
export function newRunId(ids: Ids, threadId = ""): string {
  return zoned(zoneOf(threadId), ids.near?.() ?? ids.next());
}

/** The id of a new thread, in the zone of the one that it is a fork of. */
export function newThreadIdBeside(ids: Ids, threadId: string): string {
  return zoned(zoneOf(threadId), ids.next());
}

/** Throws `InvalidArgument`, naming `field`, unless `id` is a usable thread or run id. */
export function checkId(field: string, id: unknown): asserts id is string {
  if (typeof id !== "string" || id === "") throw invalid(field, "must be a non-empty string");
  checkName(field, id);
  const zone = zoneOf(id);
  if (id.includes(zoneSeparator) && !zoneForm.test(zone)) {
    throw invalid(field, `"${zone}" before "${zoneSeparator}" is not a zone name`);
  }
}

/** Throws `InvalidArgument`, naming `field`, for what can be no zone's name. */
export function checkZoneName(field: string, zone: string): void {
  if (!zoneForm.test(zone)) throw invalid(field, "is no name: lower-case letters, digits and dashes");
}

/** Throws `InvalidArgument`, naming `field`, for what is too long or too odd to stand in each record, span and log line. */
export function checkName(field: string, id: string): void {
  // A character is three bytes at most: short ids need not be encoded to be measured.
  if (id.length * 3 > idBytesMax && encoder.encode(id).length > idBytesMax) {
    throw invalid(field, `is longer than ${idBytesMax} bytes`);
  }
  for (let index = 0; index < id.length; index++) {
    const code = id.charCodeAt(index);
    if (code < 32 || code === 127) throw invalid(field, "has a control character");
  }
  if (!id.isWellFormed()) throw invalid(field, "has an unpaired surrogate");
}

/** Throws `InvalidArgument` for what is no id, and `ResidencyViolation` for a thread that is to have the state of another zone's. */
export function checkCopy(from: string, to: string): void {
  checkId("threadId", to);
  if (zoneOf(from) === zoneOf(to)) return;
  const text = `${to}: is of another zone than ${from}, whose state stays there`;
  throw new AgentmaticError("ResidencyViolation", text, { details: { zone: zoneOf(from) } });
}

/** Throws `ResidencyViolation` unless both ids lie in the zone (a store's own, for instance). */
export function checkZone(expected: string, what: string, id: string): void {
  const zone = zoneOf(id);
  if (zone !== expected) {
    throw new AgentmaticError(
      "ResidencyViolation",
      `${what}: its id is of zone "${zone}", this store keeps zone "${expected}"`,
      { details: { zone, expected } },
    );
  }
}
