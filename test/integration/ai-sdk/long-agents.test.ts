import { describe, expect, test } from "vitest";
import { measureLongAgent, ways, workloads } from "./long-agents.ts";

describe.each(ways)("%s", (way) => {
  test.each(workloads)(
    "300 steps with %s write at most 13 times the bytes of 30",
    { timeout: 300_000 },
    async (load) => {
      const [short, long] = [await measureLongAgent(way, load, 30), await measureLongAgent(way, load, 300)];
      expect(long.bytes / short.bytes).toBeLessThanOrEqual(13);
    },
  );
});
