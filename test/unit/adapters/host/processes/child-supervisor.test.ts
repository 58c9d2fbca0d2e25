import process from "node:process";
import { expect, it } from "vitest";
import { slotVariable, takeProcessSlot } from "../../../../../adapters/host/processes/child-supervisor.ts";

const slot = { index: 0, count: 2, port: 9090, exposure: "none" } as const;

it("a child process removes its slot from the environment, so that its own children do not inherit it", () => {
  process.env[slotVariable] = JSON.stringify(slot);
  expect(takeProcessSlot()).toEqual(slot);
  expect([takeProcessSlot(), process.env[slotVariable]]).toEqual([undefined, undefined]);
});
