import { expect, it } from "vitest";
import { toSaverError } from "../../../../../adapters/postgres/connection/errors.ts";
import { transientCodes } from "../../../../../src/run/errors/transient-store-errors.ts";

it.each([
  ["a disk I/O error", "58030", true],
  ["a full disk", "53100", true],
  ["a missing privilege", "42501", true],
  ["corrupt data", "XX001", false],
])("classifies %s (%s) as transient: %s", (_, code, waits) => {
  expect(transientCodes.includes(toSaverError({ code, severity_local: "ERROR" }).code)).toBe(waits);
});

it.each([
  ["FATAL", "(EMAXCONNSESSION) max clients reached", "Unavailable"],
  ["FATAL", "an undocumented reason", "Unavailable"],
  ["FATAL", "Tenant or user not found", "Unauthenticated"],
  ["ERROR", "Couldn't connect to compute node", "Unavailable"],
  ["ERROR", "invalid memory alloc request size", "Internal"],
])("classifies %s XX000 %j as %s", (severity, message, code) => {
  expect(toSaverError({ code: "XX000", severity_local: severity, message }).code).toBe(code);
});

it.each(["53000", "53100", "53200"])("reports exhausted server resources (%s) as the server's fault", (code) => {
  expect(toSaverError({ code, severity_local: "ERROR" })).toMatchObject({ code: "Unavailable", retryable: true });
});
