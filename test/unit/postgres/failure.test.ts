import { expect, it } from "vitest";
import { failure } from "../../../adapters/postgres/failure.ts";
import { busy } from "../../../src/run/busy.ts";

it.each([
  ["an error of its disk", "58030", true],
  ["a full disk", "53100", true],
  ["a privilege that is missing", "42501", true],
  ["damaged data", "XX001", false],
])("where the server tells of %s (%s), a run waits: %s", (_, code, waits) => {
  expect(busy.includes(failure({ code, severity_local: "ERROR" }).code)).toBe(waits);
});
