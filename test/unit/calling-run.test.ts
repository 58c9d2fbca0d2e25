import { expect, it } from "vitest";
import { callingRunHeader, signCallingRun, verifyCallingRun } from "../../src/run/auth/calling-run.ts";

const key = "k".repeat(32);
const run = { owner: { user: "Zoë Ada" }, zone: "eu", regions: ["eu"], isCredential: true };
const signed = signCallingRun(key, run, 0);
const headers = (value: string) => new Headers({ [callingRunHeader]: value });

it("carries a run's owner and rule, but not a user that would overflow the header", () => {
  expect(verifyCallingRun(key, headers(signed), 0)).toEqual(run);
  expect(verifyCallingRun(key, headers(signCallingRun(key, { ...run, authUser: "x".repeat(20_000) }, 0)), 0)).toEqual(
    run,
  );
});

it.each([
  ["another key", "o".repeat(32), signed, 0],
  ["no key", undefined, signed, 0],
  ["a changed user", key, signed.replace("Ada", "Bob"), 0],
  ["an old signature", key, signed, 3_600_000],
])("rejects a request with %s", (_, serverKey, value, nowMs) => {
  expect(() => verifyCallingRun(serverKey, headers(value), nowMs)).toThrow(
    expect.objectContaining({ code: "Unauthenticated" }),
  );
});
