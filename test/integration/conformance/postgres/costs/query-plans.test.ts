// Postgres caches plans, often from when the tables were empty. Even those must use indexes and avoid quadratic joins.
import postgres from "postgres";
import { expect, test } from "vitest";
import { statements } from "../../../../../adapters/postgres/sql/statements.ts";
import { PostgresFixture } from "../fixture.ts";

interface Node {
  "Node Type": string;
  "Relation Name"?: string;
  "Index Cond"?: string;
  /** The condition that is checked for each row of the scan. */
  Filter?: string;
  /** Set on a nested loop that compares every pair of rows. */
  "Join Filter"?: string;
  Plans?: Node[];
}

/** These tables are small enough to scan. */
const small = new Set(["meta", "members"]);
/** These statements take many entries at once. */
const batches = new Set([
  "admit",
  "claim",
  "claimWithMail",
  "commit",
  "putWrites",
  "putWritesAndDocuments",
  "renew",
  "replaceActiveRuns",
  "sendMessages",
  "wake",
  "writeDocuments",
  "writeIndexedDocuments",
]);

test("statements planned on empty tables use an index condition on every table that grows", async () => {
  await using fixture = await PostgresFixture.open();
  await fixture.saver();
  const connection = { enable_seqscan: "off", jit: "off", plan_cache_mode: "force_generic_plan" };
  const sql = postgres(fixture.url, { max: 1, fetch_types: false, connection });
  try {
    const all = statements(fixture.schema, false);
    const either = [true, false];
    const forms = ["one", "many", "diagnostic"] as const;
    const shapes = forms.flatMap((form) =>
      either.flatMap((isRoot) =>
        either.flatMap((writes) =>
          either.flatMap((ends) =>
            either.flatMap((documents) =>
              either.map((waits) => ({
                form,
                isRoot,
                writes,
                ends,
                documents,
                pauses: ends && waits,
                consumes: waits,
              })),
            ),
          ),
        ),
      ),
    );
    const texts: [string, string][] = Object.entries(all).flatMap(([name, text]): [string, string][] => {
      if (name === "commit") return shapes.map((shape) => [`commit ${JSON.stringify(shape)}`, all.commit(shape)]);
      if (name === "admit") return Object.entries(all[name]).map(([how, each]) => [`${name} ${how}`, each]);
      if (name === "withoutInput") return Object.entries(all[name]);
      // This is a procedural block, which has no cached plan.
      if (name === "deleteLarge") return [];
      return [[name, String(text)]];
    });
    for (const [name, text] of texts) {
      const root = await plan(sql, text);
      const compared = nodes(root).flatMap((node) => node["Join Filter"] ?? []);
      if (batches.has(name.split(" ")[0]!)) expect(compared, name).toEqual([]);
      for (const scan of nodes(root).filter(isScan)) {
        // A primary key scan would visit every finished run.
        if (name === "listRuns" && scan["Relation Name"] === "runs") expect(scan["Index Cond"]).toContain("status");
        // Filtering by run ID could visit an unbounded number of rows.
        if (scan["Relation Name"] === "runs") {
          expect(scan.Filter ?? "", `${name}: ${describe(scan)}`).not.toMatch(/run_id = /);
        }
        if (!small.has(scan["Relation Name"] ?? ""))
          expect(scan["Index Cond"], `${name}: ${describe(scan)}`).toBeDefined();
      }
    }
  } finally {
    await sql.end();
  }
});

async function plan(sql: postgres.Sql, text: string): Promise<Node> {
  const count = Math.max(0, ...[...text.matchAll(/\$(\d+)/g)].map(([, digits]) => Number(digits)));
  await sql.unsafe(`PREPARE one AS ${text}`);
  const nulls = count === 0 ? "" : `(${Array(count).fill("NULL").join(", ")})`;
  const [row] = await sql.unsafe(`EXPLAIN (FORMAT JSON, COSTS OFF) EXECUTE one${nulls}`);
  await sql.unsafe("DEALLOCATE one");
  return row?.["QUERY PLAN"][0].Plan;
}

function nodes(node: Node): Node[] {
  return [node, ...(node.Plans ?? []).flatMap(nodes)];
}

function isScan(node: Node): boolean {
  return /^(Seq|Index|Index Only|Bitmap Index) Scan$/.test(node["Node Type"]);
}

function describe(scan: Node): string {
  return `${scan["Node Type"]} on ${scan["Relation Name"]}`;
}
