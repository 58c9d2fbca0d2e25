import { afterEach, expect, test, vi } from "vitest";
import { isBuilding } from "../../../../../adapters/host/config/build-phase.ts";

afterEach(() => void vi.unstubAllEnvs().unstubAllGlobals());

test.each([
  ["NEXT_PHASE", "phase-production-build"],
  ["npm_lifecycle_event", "build:web"],
])("%s=%s marks a build, but is read on Deno only with permission", (name, value) => {
  vi.stubEnv(name, value);
  expect(isBuilding()).toBe(true);
  const querySync = ({ variable = "" }) => ({ state: variable.startsWith("AGENTMATIC_") ? "granted" : "prompt" });
  vi.stubGlobal("Deno", { permissions: { querySync } });
  expect(isBuilding()).toBe(false);
});
