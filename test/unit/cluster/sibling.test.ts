import process from "node:process";
import { afterEach, beforeEach, expect, it } from "vitest";
import { placeVariable, runtimeFlags, takePlace } from "../../../adapters/_shared/sibling.ts";

const place = { index: 0, count: 2, port: 9090, open: false };
const flags = ["--min-semi-space-size=16", "--no-allocation-site-pretenuring"];
let before: string[];

beforeEach(() => {
  before = [...process.execArgv];
  process.execArgv.push(...flags);
});

afterEach(() => {
  process.execArgv.splice(0, Number.POSITIVE_INFINITY, ...before);
});

it("a process among several hides the flags that it was started with: threads with its flags would refuse them", () => {
  process.env[placeVariable] = JSON.stringify(place);
  expect([takePlace(), process.execArgv]).toEqual([place, before]);
  expect([takePlace(), process.env[placeVariable]]).toEqual([undefined, undefined]);
});

it("any other process has the flags that somebody gave it", () => {
  expect([takePlace(), process.execArgv]).toEqual([undefined, [...before, ...flags]]);
});

it.each([
  [[], flags],
  [["--max-semi-space-size=64"], [flags[1]]],
  [["--allocation-site-pretenuring"], [flags[0]]],
  [flags, []],
])("to the flags %j those are added that nobody has said anything about", (given, added) => {
  process.execArgv.splice(0, Number.POSITIVE_INFINITY, ...given);
  expect(runtimeFlags()).toEqual([...given, ...added]);
});
