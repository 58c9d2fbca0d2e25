// Reads residency audit records with the CLI, from a SQLite store that an application has written.
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { installAuditKey } from "../../../../src/run/residency/audit/signing-key.ts";
import { bundled } from "../../../support/bundle.ts";
import { run } from "../../../support/process.ts";

const region = "eu-west-1";
const key = new Uint8Array(32).fill(7);

let folder: string;
let saver: SqliteSaver;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-audit-"));
  saver = new SqliteSaver({ path: join(folder, "runs.db"), region });
  await saver.setup();
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("one", ({ n }) => ({ n: n + 1 }))
    .addEdge(START, "one")
    .compile({ name: "g", checkpointer: saver, region });
  installAuditKey(key);
  for (const runId of ["first", "second"]) await graph.invoke({ n: 1 }, { threadId: runId, runId, residency: "eu" });
  await graph.invoke({ n: 1 }, { threadId: "free", runId: "free" });
});

afterAll(async () => {
  installAuditKey(undefined);
  await saver.close();
  await rm(folder, { recursive: true, force: true });
});

async function agentmatic(...args: string[]): Promise<{ readonly code: number | null; readonly output: string }> {
  const command = ["--no-warnings", bundled("bin/agentmatic.ts"), ...args];
  const env = {
    AGENTMATIC_STORE: `sqlite:${join(folder, "runs.db")}`,
    AGENTMATIC_AUDIT_KEY: btoa(String.fromCharCode(...key)),
  };
  return await run(process.execPath, command, { cwd: folder, env });
}

test("shows a run's audit record and audits all runs with a residency rule", async () => {
  const shown = await agentmatic("residency", "show", "first");
  expect(shown.output).toMatch(/admitted +eu-west-1[\s\S]*claimed +eu-west-1[\s\S]*ended +eu-west-1.*succeeded/);
  expect(shown.code).toBe(0);
  const all = await agentmatic("audit", "--since", "1d");
  expect(all.output).toMatch(/^first +succeeded +eu-west-1\nsecond +succeeded +eu-west-1\n\D*2\D+0\D*$/);
  expect(all.output).toMatch(/NOT SEEN.*enforce/);
  expect(all.code).toBe(0);
  const future = await agentmatic("--json", "audit", "--since", "2999-01-01");
  expect(JSON.parse(future.output)).toEqual({ runs: 0, problems: 0 });
  expect(await agentmatic("residency", "show", "free")).toMatchObject({ code: 1 });
  const pruned = await agentmatic("--json", "residency", "forget", "--before", "2999-01-01");
  expect(JSON.parse(pruned.output)).toEqual({ records: 0 });
});

test("reports a tampered audit record and exits with 1", async () => {
  const { version, value } = (await saver.getDocument("evidence/second"))!;
  const stored = JSON.parse(new TextDecoder().decode(value));
  expect(stored.entries[1]).toMatchObject({ event: "claimed", region });
  stored.entries[1].region = "eu-north-1";
  await saver.putDocument({
    key: "evidence/second",
    version: "other",
    expected: version,
    value: new TextEncoder().encode(JSON.stringify(stored)),
  });
  const all = await agentmatic("--json", "audit", "--since", "1d");
  const lines = all.output
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line));
  expect(lines).toMatchObject([
    { runId: "first", problems: [] },
    { runId: "second", problems: [expect.stringMatching(/\b2\b/)] },
    { runs: 2, problems: 1, unseen: [{ guard: "enforce", runs: 2 }] },
  ]);
  expect(all.code).toBe(1);
  const shown = await agentmatic("residency", "show", "second");
  expect(shown).toMatchObject({ code: 1, output: expect.stringContaining(lines[1].problems[0]) });
});
