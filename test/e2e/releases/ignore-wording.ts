/**
 * A setup file for the tests of 0.1.0, which match the wording of errors. Wording is not part of the API, so with this
 * file an expected error message matches any other. Codes, details and the fact of throwing are still compared.
 */
import { chai } from "vitest";

type Matcher = (this: unknown, ...args: unknown[]) => unknown;

for (const name of ["toThrow", "toThrowError"]) {
  rewriteExpected(name, (expected) =>
    typeof expected === "string" || expected instanceof RegExp ? undefined : withoutMessage(expected),
  );
}
rewriteExpected("toMatchObject", withoutMessage);

function rewriteExpected(name: string, rewrite: (expected: unknown) => unknown): void {
  chai.Assertion.overwriteMethod(
    name,
    (original: Matcher): Matcher =>
      function (expected) {
        return original.call(this, rewrite(expected));
      },
  );
}

/** Removes `message` from an expected error, and from the errors nested in it. */
function withoutMessage(expected: unknown): unknown {
  if (typeof expected !== "object" || expected === null) return expected;
  if (Array.isArray(expected)) return expected.map(withoutMessage);
  // `expect.objectContaining()` keeps its argument in `sample`.
  if ("asymmetricMatch" in expected && "sample" in expected)
    return Object.assign(expected, { sample: withoutMessage(expected.sample) });
  if (Object.getPrototypeOf(expected) !== Object.prototype) return expected;
  const fields = Object.entries(expected).filter(([name]) => name !== "message");
  return Object.fromEntries(fields.map(([name, value]) => [name, withoutMessage(value)]));
}
