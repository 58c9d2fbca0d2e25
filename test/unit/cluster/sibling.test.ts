import process from "node:process";
import { afterEach, beforeEach, expect, it } from "vitest";
import { placeVariable, takePlace } from "../../../adapters/_shared/sibling.ts";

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
