import { afterEach, expect, it, vi } from "vitest";
import { parseTokens, tokenAccess } from "../../../../src/run/auth/bearer-tokens.ts";
import { invalidField } from "../../../support/error-matchers.ts";

const token = "0123456789abcdef";
const parse = (columns: string) => parseTokens(`# name token\nacme ${token} read,run ${columns}`, "/etc/tokens");

afterEach(() => vi.unstubAllEnvs());

it.each(["-", "- eu", "-- eu", "eu", "EU", "us # only", "eu,ch", "eu-west-1", "apac"])(
  "refuses %j in the tenant's column, and names the file and line",
  (columns) => {
    vi.stubEnv("AGENTMATIC_ZONES", "apac=ap-south-1");
    expect(() => parse(columns)).toThrow(invalidField("/etc/tokens, line 2"));
    expect(() => parse(columns)).not.toThrow(token);
  },
);

it.each([
  ["", {}],
  ["* *", {}],
  ["* eu", { residency: ["eu"] }],
  ["acme eu,ch", { tenant: "acme", residency: ["eu", "ch"] }],
  ["eu eu", { tenant: "eu", residency: ["eu"] }],
  ["ca *", { tenant: "ca" }],
  ["eu-shop", { tenant: "eu-shop" }],
])("reads the columns %j", (columns, restrictions) => {
  expect(parse(columns)).toEqual([{ subject: "acme", token, actions: ["read", "run"], ...restrictions }]);
});

it.each([
  ["tokens[1]", { token: "short" }],
  ["tokens[1]", { token }],
  ["tokens[1].tenant", { tenant: "ac/me" }],
  ["tokens[1].residency", { residency: [] }],
])("names %s in a list that comes from no file", (field, mistake) => {
  const entry = { subject: "acme", token, actions: [] };
  expect(() => tokenAccess([entry, { ...entry, token: `${token}2`, ...mistake }])).toThrow(invalidField(field));
});
