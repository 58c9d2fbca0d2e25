import { describe, expect, it } from "vitest";
import { formatLogLine } from "../../../../adapters/host/logging/format-log-line.ts";
import { formatFrom, levelFrom } from "../../../../adapters/host/logging/log-settings.ts";
import { invalidField } from "../../../support/error-matchers.ts";

describe("log lines", () => {
  const fields = {
    runId: "r 1",
    attempt: 2,
    late: true,
    missing: undefined,
    cause: { code: "Unavailable" },
    none: null,
  };

  it("are one object per line in JSON format", () => {
    const line = formatLogLine("json", "warn", 'two\n"lines"', fields);
    expect(line).not.toContain("\n");
    expect(JSON.parse(line)).toEqual({
      time: expect.stringMatching(/^\d{4}-\d\d-\d\dT/),
      level: "warn",
      msg: 'two\n"lines"',
      runId: "r 1",
      attempt: 2,
      late: true,
      cause: '{"code":"Unavailable"}',
      none: null,
    });
  });

  it("are key=value pairs in text format", () => {
    expect(formatLogLine("text", "warn", "a try failed", fields)).toMatch(
      /^time=\S+ level=warn msg="a try failed" runId="r 1" attempt=2 late=true cause=".*Unavailable.*" none=null$/,
    );
  });

  it("truncate long values and spell out non-finite numbers", () => {
    const long = "x".repeat(5_000);
    expect(JSON.parse(formatLogLine("json", "info", "m", { long })).long).toBe(`${"x".repeat(1_000)}…`);
    expect(formatLogLine("text", "info", "m", { long }).length).toBeLessThan(1_200);
    expect(JSON.parse(formatLogLine("json", "info", "m", { ms: Number.POSITIVE_INFINITY })).ms).toBe("Infinity");
  });

  it.each(["json", "text"] as const)("in %s format tolerate any field value and stay on one line", (format) => {
    const cycle: Record<string, unknown> = { big: 10n };
    cycle.self = cycle;
    const getter = {
      get value() {
        throw new Error("no");
      },
    };
    const odd = {
      cycle,
      getter,
      silent: { toJSON() {} },
      error: new Error("boom"),
      "a\nlevel=error": 1,
      level: "debug",
    };
    const line = formatLogLine(format, "warn", "odd \u009b2J", odd);
    expect(line).not.toContain("\n");
    expect(line).toMatch(/level"?[=:]"?warn/);
    expect(line).not.toContain("debug");
    for (const part of ["10", "unreadable", "boom"]) expect(line).toContain(part);
    if (format === "text") expect(line).toContain('msg="odd \\u009b2J"');
  });

  it("default to text on a terminal and JSON elsewhere, unless AGENTMATIC_LOG_FORMAT is set", () => {
    expect([formatFrom({}, true), formatFrom({}, false)]).toEqual(["text", "json"]);
    expect(formatFrom({ AGENTMATIC_LOG_FORMAT: "JSON" }, true)).toBe("json");
    expect(formatFrom({ AGENTMATIC_LOG_FORMAT: "text" }, false)).toBe("text");
    expect(levelFrom({ AGENTMATIC_LOG: '"Warn"' })).toBe("warn");
  });

  it("refuse an unknown level or format", () => {
    expect(() => levelFrom({ AGENTMATIC_LOG: "verbose" })).toThrow(invalidField("AGENTMATIC_LOG"));
    expect(() => formatFrom({ AGENTMATIC_LOG_FORMAT: "yaml" }, false)).toThrow(invalidField("AGENTMATIC_LOG_FORMAT"));
  });
});
