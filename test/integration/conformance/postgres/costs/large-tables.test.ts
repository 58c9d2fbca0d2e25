// Frequent statements must read only a few pages of a store with 200,000 checkpoints (ten million under `npm run
// test:long`).
import postgres, { type Sql } from "postgres";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { PostgresSaver } from "../../../../../adapters/postgres/mod.ts";
import { statements } from "../../../../../adapters/postgres/sql/statements.ts";
import { admitAndClaim, commitFinalStep } from "../../../../../src/testing/conformance/fixtures.ts";
import { scaled } from "../../../../support/seed.ts";
import { PostgresFixture } from "../fixture.ts";

const checkpoints = 200_000 * scaled(1, 50);
/** Checkpoint counts of a typical thread and of the longest one. */
const [perThread, longest] = [100, 50_000];
const threads = (checkpoints - longest) / perThread;
/** One in this many threads has a live run. */
const liveEvery = 1_000;

let fixture: PostgresFixture;
let saver: PostgresSaver;
/** A session with the saver's planner settings. */
let sql: Sql;

beforeAll(async () => {
  fixture = await PostgresFixture.open();
  saver = await fixture.saver();
  const held = await admitAndClaim(saver, { threadId: "t0", runId: "r0" });
  await commitFinalStep(saver, held);
  // Loads in bulk and unlogged, since only reads are measured.
  const load = [
    "ALTER TABLE $.checkpoints SET UNLOGGED",
    `INSERT INTO $.threads SELECT 't' || t, c.epoch, '', 'x', ${perThread}, 'c' || ${perThread}, 'r' || t,
      CASE WHEN t % ${liveEvery} = 0 THEN 'r' || t END, 0, 1, t * 60000::bigint, t / 60, 'r' || t
      FROM $.threads c, generate_series(1, ${threads}) t`,
    `INSERT INTO $.runs SELECT 'r' || t, 't' || t, 1, CASE WHEN t % ${liveEvery} = 0 THEN 'running' ELSE 'succeeded' END,
      r.revision, r.attempt, r.poison, r.owner, 'gone', r.lease, r.claimed_seq, r.base_set, r.base, r.cancel_requested,
      r.outcome, r.history, true FROM $.runs r, generate_series(1, ${threads}) t`,
    `INSERT INTO $.runs SELECT 'q' || g, 't0', -g, 'succeeded', r.revision, r.attempt, r.poison, r.owner, 'gone', r.lease,
      r.claimed_seq, r.base_set, r.base, r.cancel_requested, r.outcome, r.history
      FROM $.runs r, generate_series(1, 100000) g WHERE r.run_id = 'r0'`,
    `INSERT INTO $.specs SELECT 'r' || t, NULL, s.spec, s.input FROM $.specs s, generate_series(1, ${threads}) t`,
    `INSERT INTO $.checkpoints SELECT 't' || g / ${perThread} + 1, g % ${perThread} + 1, 1,
      CASE WHEN g % ${perThread} % 10 = 5 THEN 'sub:c' || g % ${perThread} || '/0' ELSE '' END, 'c' || g % ${perThread} + 1, NULL,
      'r' || g / ${perThread} + 1, g % ${perThread} + 1, c.versions, '{}', c.written, c.body, g, false
      FROM $.checkpoints c, generate_series(0, ${checkpoints - longest - 1}) g`,
    `INSERT INTO $.checkpoints SELECT 't0', g, 1, CASE WHEN g % 2 = 0 THEN '' ELSE 'line:/0' END, 'c' || g, NULL, 'r0', g, c.versions, '{}', c.written, c.body, g, false
      FROM $.checkpoints c, generate_series(2, ${longest}) g WHERE c.thread_id = 't0'`,
    `UPDATE $.threads SET seq = ${longest}, checkpoint_id = 'c${longest}', active_run = 'r0' WHERE thread_id = 't0'`,
    "UPDATE $.runs SET status = 'running' WHERE run_id = 'r0'",
    "ANALYZE $.threads",
    "ANALYZE $.runs",
    "ANALYZE $.specs",
    "ANALYZE $.checkpoints",
  ];
  for (const statement of load) await fixture.query(statement);
  const connection = { enable_seqscan: "off", jit: "off", plan_cache_mode: "force_generic_plan" };
  sql = postgres(fixture.url, { max: 1, fetch_types: false, connection });
}, 900_000);

afterAll(async () => {
  await sql?.end();
  await fixture?.[Symbol.asyncDispose]();
}, 120_000);

const page = { limit: 10 };

/** Each row has a title, a statement, its parameters and its page limit. */
const queries: readonly (readonly [
  string,
  (all: ReturnType<typeof statements>) => string,
  readonly string[],
  number,
])[] = [
  ["get the current checkpoint", (all) => all.getCurrentSince, ["t77", "", "0", ""], 40],
  ["get what follows a cached checkpoint", (all) => all.getCurrentSince, ["t77", "", "3", "version"], 40],
  ["get a checkpoint by ID", (all) => all.getNamed, ["t77", "", "c7"], 30],
  ["get a subgraph's latest checkpoint", (all) => all.getLatest, ["t77", "sub:c5/0"], 40],
  ["get a long namespace's latest checkpoint", (all) => all.getLatest, ["t0", "line:/0"], 40],
  ["list a page", (all) => all.listRoot, ["t77", "", null, page.limit, null] as never, 60],
  ["list a long thread's page", (all) => all.listRoot, ["t0", "", null, page.limit, null] as never, 60],
  ["list before a checkpoint", (all) => all.listRoot, ["t0", "", "c25000", page.limit, null] as never, 60],
  [
    "list a page of a long namespace",
    (all) => all.listSubgraph,
    ["t0", "line:/0", null, page.limit, null] as never,
    60,
  ],
  ["claim", (all) => all.claim, ["{t1000}", "{r1000}", "{1}", "{nonce}", "{NULL}", "{owner}", "{0}"], 60],
  [
    "find orphaned runs",
    (all) => all.listRuns,
    ["", null, "me", "{queued,running}", page.limit, "{}", null] as never,
    200,
  ],
  [
    "find orphaned runs after a cursor",
    (all) => all.listRuns,
    ["r5", null, "me", "{queued,running}", page.limit, "{}", null] as never,
    200,
  ],
  [
    "list a thread's live runs",
    (all) => all.listThreadRuns,
    ["", null, null, "{queued,running}", 1_000, "t1000"] as never,
    30,
  ],
  [
    "list the live runs of a thread with many runs",
    (all) => all.listThreadRuns,
    ["", null, null, "{queued,running}", 1_000, "t0"] as never,
    30,
  ],
  [
    "list a thread's finished runs",
    (all) => all.listThreadRuns,
    ["", null, null, "{succeeded}", 1_000, "t77"] as never,
    30,
  ],
  ["check for a deleted thread's data", (all) => all.hasOldData, ["t77", 0, 0] as never, 30],
  ["find expired threads", (all) => all.listExpired, [7_200_000, 2, page.limit] as never, 40],
  ["list threads", (all) => all.threads, ["t5", page.limit] as never, 40],
  ["list commits", (all) => all.commits, ["t0", 25_000, page.limit] as never, 80],
  ["read a page of a thread's index", (all) => all.index, ["t0", 25_000, 100] as never, 60],
];

test.each(queries)("%s: uses indexes and reads few pages", async (_, statement, parameters, maxPages) => {
  const text = statement(statements(fixture.schema, false));
  const list = parameters.map((value) => (value === null ? "NULL" : `'${value}'`)).join(", ");
  await sql.unsafe(`PREPARE one AS ${text}`);
  // EXPLAIN ANALYZE executes the statement, so a claim must be rolled back.
  await sql`BEGIN`;
  try {
    const [row] = await sql.unsafe(`EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) EXECUTE one(${list})`);
    const plan = row?.["QUERY PLAN"][0].Plan as Node;
    for (const scan of scans(plan)) {
      if (scan["Actual Loops"] > 0)
        expect(scan["Index Cond"], `${scan["Node Type"]} on ${scan["Relation Name"]}`).toBeDefined();
    }
    expect(plan["Shared Hit Blocks"] + plan["Shared Read Blocks"]).toBeLessThanOrEqual(maxPages);
  } finally {
    await sql`ROLLBACK`;
    await sql.unsafe("DEALLOCATE one");
  }
});

interface Node {
  "Node Type": string;
  "Relation Name"?: string;
  "Index Cond"?: string;
  "Actual Loops": number;
  "Shared Hit Blocks": number;
  "Shared Read Blocks": number;
  Plans?: Node[];
}

function scans(node: Node): Node[] {
  const below = (node.Plans ?? []).flatMap(scans);
  return /^(Seq|Index|Index Only|Bitmap Index) Scan$/.test(node["Node Type"]) ? [node, ...below] : below;
}
