/**
 * Durable steps on SQLite: runs of ten nodes, engine and saver in one process, beside a bare insert loop that is as
 * durable, on the same file system. That has SQLite's own pages of 4 KiB; the saver's are of 8.
 *
 * Measured as on Postgres; a bare transaction's milliseconds are those of all its rows. Not measured: several processes
 * on one file, reads, large values, a file larger than memory.
 */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { SqliteSaver } from "../../adapters/sqlite/mod.ts";
import { partAim, stepsAim, writeAim } from "./aims.ts";
import type { Race } from "./race.ts";
import { commits, lanes, runs, type Sampler } from "./work.ts";

/** Of a bare row: about what a commit of these runs stores. */
const rowBytes = 300;

const names = {
  most: "agentmatic, 256 runs at once",
  rows: "bare inserts, 64 a transaction",
  commit: "one commit of the saver after the other",
  row: "bare inserts, 1 a transaction",
};

export const sqliteRace: Race = {
  name: "sqlite",
  title: "SQLite",
  async start() {
    const place = await mkdtemp(join(tmpdir(), "agentmatic-bench-"));
    return { place, stop: () => rm(place, { recursive: true, force: true }) };
  },
  racers: [
    { name: "agentmatic, 64 runs at once", unit: "steps", open: async (folder) => runs(64, await saverIn(folder)) },
    { name: names.most, unit: "steps", open: async (folder) => runs(256, await saverIn(folder)) },
    {
      name: "commits of the saver, 64 threads",
      unit: "commits",
      open: async (folder) => commits(64, await saverIn(folder)),
    },
    { name: names.rows, unit: "rows", open: async (folder) => inserts(64, folder) },
    {
      name: names.commit,
      unit: "commits",
      open: async (folder) => commits(1, await saverIn(folder)),
    },
    { name: names.row, unit: "rows", open: async (folder) => inserts(1, folder) },
  ],
  aims: [
    stepsAim(names.most),
    partAim("… as a part of what a bare insert loop reaches", names.most, names.rows),
    writeAim("a checkpoint's write alone, p50, times a bare row's", names.commit, names.row),
  ],
};

/** Each racer has a file of its own: nobody waits for another's lock. */
async function saverIn(folder: string): Promise<SqliteSaver> {
  const saver = new SqliteSaver({ path: join(folder, `${process.pid}.db`) });
  await saver.setup();
  return saver;
}

function inserts(rows: number, folder: string): Sampler {
  const db = new DatabaseSync(join(folder, `${process.pid}.db`));
  db.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
    CREATE TABLE bare (id INTEGER PRIMARY KEY, thread INTEGER, seq INTEGER, name TEXT, value BLOB);
    CREATE INDEX bare_seq ON bare (thread, seq)`);
  const insert = db.prepare("INSERT INTO bare (thread, seq, name, value) VALUES (?, ?, ?, ?)");
  const value = new Uint8Array(rowBytes);
  let seq = 0;
  return lanes(1, rows, async () => {
    seq += 1;
    db.exec("BEGIN IMMEDIATE");
    for (let thread = 0; thread < rows; thread++) insert.run(thread, seq, `run-${thread}-${seq}`, value);
    db.exec("COMMIT");
  });
}
