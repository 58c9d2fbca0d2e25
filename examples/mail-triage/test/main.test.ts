import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { createDatabase } from "../../../test/support/postgres.ts";
import { run } from "../../../test/support/process.ts";
import { isLong } from "../../../test/support/seed.ts";

const main = join(import.meta.dirname, "..", "main.ts");

/** Runs the command as a user does. */
function triage(...args: string[]) {
  return run(process.execPath, ["--disable-warning=ExperimentalWarning", main, ...args], { timeoutMs: 100_000 });
}

function resultOf(output: string): Record<string, unknown> {
  const last = output.trimEnd().split("\n").at(-1)!;
  expect(last).toMatch(/^RESULT \{/);
  return JSON.parse(last.slice("RESULT ".length)) as Record<string, unknown>;
}

const noViolations = { lost: 0, committedTwice: 0, finishedTasksRerun: 0, vanished: 0 };

describe("the main job", () => {
  it("loses no runs on SQLite while workers are killed and frozen", async () => {
    // The job keeps running while each fault waits for its moment, so a shorter one could end before the freeze.
    const mails = 600;
    const { code, output } = await triage("--mails", `${mails}`, "--kills", "2", "--freezes", "1");
    expect(output, output).toMatch(/SIGKILL/);
    expect(output, output).toMatch(/SIGSTOP/);
    const result = resultOf(output);
    expect(result).toMatchObject({ ...noViolations, accepted: mails, finished: mails, store: "sqlite" });
    expect(result.killHandoffs).toBeGreaterThan(0);
    expect(result.ticketEffects).toBe(result.tickets);
    expect(code).toBe(0);
  });

  it("loses no runs on Postgres", async () => {
    const mails = isLong ? 300 : 200;
    const store = await createDatabase();
    const { code, output } = await triage("--mails", `${mails}`, "--workers", "2", "--freezes", "0", "--store", store);
    expect(resultOf(output)).toMatchObject({ ...noViolations, accepted: mails, finished: mails, store: "postgres" });
    expect(output).not.toContain(new URL(store).password);
    expect(code).toBe(0);
  });

  it("reports an invalid option in one line", async () => {
    expect(await triage("--mails", "none")).toMatchObject({
      code: 2,
      output: expect.stringMatching(/^--mails: [^\n]+\n$/),
    });
    expect(await triage("--help")).toMatchObject({ code: 0, output: expect.stringContaining("--kills N") });
  });
});
