/**
 * The floor: the least that a durable engine can do on the `postgres` driver. A run is one row with a due time, which is also its lease.
 * Writes are fenced and batched, and each result is stored before the function sees it. There are no threads, history, search,
 * streams, residency, retries or cancellation.
 */
import postgres from "postgres";
import { type Backend, chainLength } from "./backend.ts";
import { storeUrl } from "./built-package.ts";
import { type JobInput, runJob, type Steps } from "./jobs.ts";

type Value = string | number | null;
/** A run's ID, fence, input, number of signals, and stored results as JSON. */
type Claim = readonly [id: string, epoch: number, input: string, signals: number, results: string | null];

const leaseMs = 30_000;
const batchSize = 128;
const pollIntervalMs = 25;
/** Ends an execution that has paused or lost its claim. */
const stop: unique symbol = Symbol("stop");

const schema = `CREATE TABLE runs (id text COLLATE "C" PRIMARY KEY, epoch int, is_waiting boolean, due_ms bigint, signals int, input text)
    WITH (fillfactor = 70);
  CREATE INDEX ON runs (due_ms) WHERE due_ms IS NOT NULL;
  CREATE TABLE results (run_id text COLLATE "C", position int, value json, PRIMARY KEY (run_id, position))`;
/** The batch as a table. Sorting it makes concurrent statements lock rows in one order. */
const batchOf = (columns: string) =>
  `(SELECT * FROM json_to_recordset($1::text::json) AS e (id text, ${columns}) ORDER BY id) e`;
const ownRow = "r.id = e.id AND r.epoch = e.epoch";
const claimDue = `UPDATE runs r SET epoch = epoch + 1, is_waiting = false, due_ms = $1::bigint + ${leaseMs}
  WHERE id = ANY (ARRAY(SELECT id FROM runs WHERE due_ms <= $1::bigint ORDER BY due_ms LIMIT ${batchSize} FOR UPDATE SKIP LOCKED))
  RETURNING id, epoch, input, signals, (SELECT json_agg(value ORDER BY position)::text FROM results WHERE run_id = r.id)`;

const sql = postgres(storeUrl, {
  max: 6,
  fetch_types: false,
  connection: { plan_cache_mode: "force_generic_plan", enable_seqscan: "off", jit: "off" },
});
const query = (statement: string, parameter: Value) => sql.unsafe(statement, [parameter], { prepare: true }).values();

const admit = batched(`INSERT INTO runs SELECT id, 1, false, due, 0, input FROM ${batchOf("due bigint, input text")}
  ON CONFLICT DO NOTHING RETURNING id`);
const storeResult =
  batched(`INSERT INTO results SELECT e.id, e.position, e.value::json FROM ${batchOf("epoch int, position int, value text")}
  CROSS JOIN LATERAL (SELECT FROM runs r WHERE ${ownRow} FOR UPDATE) fence RETURNING run_id`);
// A signal that has arrived since the claim makes the run due at once.
const release = batched(`UPDATE runs r SET epoch = r.epoch + 1, is_waiting = e.seen IS NOT NULL,
  due_ms = CASE WHEN r.signals > e.seen THEN 0 ELSE e.due END FROM ${batchOf("epoch int, due bigint, seen int")} WHERE ${ownRow} RETURNING r.id`);
const signal = batched(`UPDATE runs r SET signals = signals + 1, due_ms = CASE WHEN is_waiting THEN 0 ELSE due_ms END
  FROM ${batchOf("unused int")} WHERE r.id = e.id RETURNING r.id`);

export async function floorBackend(): Promise<Backend> {
  await sql.unsafe(schema);
  void wakeDueRuns();
  return {
    runChain: async () => Number(await (await start(crypto.randomUUID(), "")).result),
    jobs: {
      invoke: async (input) => await (await start(input.id, JSON.stringify(input))).result,
      submit: (input) => start(input.id, JSON.stringify(input)),
      signal: (id) => signal({ id }),
    },
  };
}

const callers: Map<string, (output: unknown) => void> = new Map();

async function start(id: string, input: string): Promise<{ result: Promise<unknown> }> {
  const result = new Promise((resolve) => callers.set(id, resolve));
  if (await admit({ id, due: Date.now() + leaseMs, input })) void execute([id, 1, input, 0, null]);
  return { result };
}

async function execute([id, epoch, input, signals, stored]: Claim): Promise<void> {
  const results: unknown[] = stored ? JSON.parse(stored) : [];
  let [calls, seen] = [0, 0];
  const task = async (_name: string, work: () => unknown) => {
    const position = calls++;
    if (position < results.length) return results[position];
    const value = (await work()) ?? null;
    if (!(await storeResult({ id, epoch, position, value: JSON.stringify(value) }))) throw stop;
    return value;
  };
  const pause = async (until: { due: number } | { seen: number }) => {
    await release({ id, epoch, ...until });
    throw stop;
  };
  const steps: Steps = {
    task,
    async sleep(ms) {
      const due = Number(await task("sleep", () => Date.now() + ms));
      if (due > Date.now()) await pause({ due });
    },
    waitForSignal: async () => seen++ < signals || pause({ seen: signals }),
  };
  try {
    const output = await (input ? runJob(JSON.parse(input) as JobInput, steps) : runChain(steps));
    if (await release({ id, epoch })) callers.get(id)?.(output);
    callers.delete(id);
  } catch (thrown) {
    if (thrown !== stop) throw thrown;
  }
}

async function runChain({ task }: Steps): Promise<number> {
  let count = 0;
  while (count < chainLength) count = Number(await task("step", () => count + 1));
  return count;
}

/** Sleepers, signalled runs and the runs of dead processes are all rows whose due time has passed. */
async function wakeDueRuns(): Promise<void> {
  const claims = await query(claimDue, Date.now());
  for (const claim of claims) void execute(claim as unknown as Claim);
  setTimeout(wakeDueRuns, claims.length === batchSize ? 0 : pollIntervalMs);
}

/** Entries that arrive while a statement is in flight share the next one. Each learns whether the statement returned its ID. */
function batched(statement: string): (entry: { id: string } & Record<string, Value>) => Promise<boolean> {
  const queue: { entry: { id: string }; resolve(isWritten: boolean): void }[] = [];
  let isSending = false;
  const send = async () => {
    while (queue.length > 0) {
      const batch = queue.splice(0, batchSize);
      const written = new Set((await query(statement, JSON.stringify(batch.map(({ entry }) => entry)))).flat());
      for (const { entry, resolve } of batch) resolve(written.has(entry.id));
    }
    isSending = false;
  };
  return (entry) =>
    new Promise((resolve) => {
      queue.push({ entry, resolve });
      if (!isSending) setImmediate(send);
      isSending = true;
    });
}
