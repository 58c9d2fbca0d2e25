import { describe, expect, test } from "vitest";
import { diagnose, type MetricsSample, parseSample } from "../../../../../bin/commands/doctor/scaling-diagnosis.ts";

const idle: MetricsSample = {
  atMs: 0,
  queueDepth: 0,
  activeRuns: 10,
  slots: 500,
  loopDelaySeconds: 0.01,
  cpuSeconds: 0,
  memoryBytes: 1e8,
  runSeconds: 0,
  runsEnded: 0,
};

/** Returns samples for one minute of steady load on `busyCores` CPU cores. */
function sampleMinute(overrides: Partial<MetricsSample>, busyCores: number, grownBytes = 0): readonly MetricsSample[] {
  const first = { ...idle, ...overrides };
  const cpuSeconds = busyCores * 60;
  const runSeconds = first.activeRuns * 60;
  return [first, { ...first, atMs: 60_000, cpuSeconds, runSeconds, memoryBytes: first.memoryBytes + grownBytes }];
}

describe("host diagnosis", () => {
  test.each([
    ["few runs that wait for models", sampleMinute({}, 0.05), 4, "one process is enough", "100 %"],
    [
      "one busy event loop with idle cores",
      sampleMinute({ activeRuns: 300, loopDelaySeconds: 0.4 }, 1),
      8,
      "use the other cores first",
      "--processes auto",
    ],
    [
      "all cores busy",
      sampleMinute({ activeRuns: 300, loopDelaySeconds: 0.4 }, 3.9),
      4,
      "a cluster would help",
      "400 ms",
    ],
    [
      "full slots with an idle CPU",
      sampleMinute({ activeRuns: 16, slots: 16, queueDepth: 90 }, 0.1),
      4,
      "one process is enough",
      "--slots",
    ],
    ["growing memory", sampleMinute({}, 0.1, 5e7), 4, "one process is enough", "--max-memory"],
  ])("%s", (_, samples, cores, verdict, finding) => {
    const { findings, ...diagnosis } = diagnose(samples, cores);
    expect(diagnosis.verdict).toBe(verdict);
    expect(findings.join("\n")).toContain(finding);
  });

  test("parses a worker's Prometheus metrics", () => {
    const text = `# HELP agentmatic_queue_depth Accepted runs that wait for a slot.
agentmatic_queue_depth 3
agentmatic_run_seconds_sum{otel_scope_name="agentmatic"} 12.5
agentmatic_cpu_seconds_total{a="1"} 1
agentmatic_cpu_seconds_total{a="2"} 2
other_queue_depth 9`;
    expect(parseSample(text, 7)).toMatchObject({ atMs: 7, queueDepth: 3, runSeconds: 12.5, cpuSeconds: 3, slots: 0 });
  });
});
