import { expect, test } from "vitest";
import { removeQuotedValues } from "../../../src/util/secrets/remove-quoted-values.ts";

const prisma = "\nInvalid `prisma.user.create()` invocation";

test.each([
  ["Failed query: select $1, $2\nparams: ", "ada,line\nbreak", ""],
  [`${prisma}:\n\n`, '{\n  data: {\n    name: "ada"\n  }\n}', "\n\nArgument `email` is missing."],
  [
    `${prisma} in\n/app/users.ts:4:9\n\n→ 4 prisma.user.create(`,
    '{\n    data: { name: "ada" }\n  })',
    "\n\nUnknown argument.",
  ],
  [`${prisma}:\n\n`, '{\n  data: {\n    name: "cut off in the mid', ""],
  ["Failing row contains ", "(1, ada (x). y, null)", "."],
  ["Failing row contains ", "(1, cut off in the mid", ""],
  ["Key (lower(email))=", "(ada@example.com)", " already exists."],
  ["invalid input syntax for type uuid: ", '"ada"', ""],
  ["Duplicate entry ", "'ada' for key'", " for key 'users.email'"],
  ["E11000 duplicate key error collection: shop.users index: email_1 dup key: ", '{ email: "ada" }', ""],
])("removes the values after %j, once", (before, values, after) => {
  const expected = `${before}[values omitted]${after}`;
  expect(removeQuotedValues(`${before}${values}${after}`)).toBe(expected);
  expect(removeQuotedValues(`${expected} (a hint)`)).toBe(`${expected} (a hint)`);
});

test.each([
  `${prisma}:\n\n\nUnique constraint failed on the fields: (\`email\`)`,
  'null value in column "name" of relation "users" violates not-null constraint',
  "Invalid params: limit must be a number",
])("keeps %j", (message) => {
  expect(removeQuotedValues(message)).toBe(message);
});
