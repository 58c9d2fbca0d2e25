/**
 * Durable steps on Postgres: runs of ten nodes, engine and saver in one process, beside LangGraph.js and DBOS, and beside
 * what the server does: the saver's own statements in bare loops, and one row a transaction.
 *
 * Measured: committed supersteps a second; a run's milliseconds from `invoke` to its result, a commit's from call to
 * answer. The server is on the same cores, with fsync on. Not measured: a server of its own, networks, large states, reads.
 */
import postgres from "postgres";
import { PostgresSaver } from "../../adapters/postgres/mod.ts";
import { SharedServer } from "../../test/support/postgres.ts";
import { partAim, stepsAim, writeAim } from "./aims.ts";
import { dbosRuns, langgraphRuns } from "./peers.ts";
import { bareCommits, bareRows, bareRuns, bareSteps } from "./postgres-bare.ts";
import type { Place, Race, Racer } from "./race.ts";
import { serverTime } from "./server-time.ts";
import { commits, runs, type Sample } from "./work.ts";

const names = {
  most: "agentmatic, 256 runs at once",
  steps: "bare loop: the statement of a step, 256 runs at once",
  life: "full batches: all statements of such runs",
  full: "full batches: the statement of a step, on the same 256 threads for ever",
  commit: "one commit of the saver after the other",
  row: "one row after the other",
};

async function start(): Promise<Place> {
  const server = new SharedServer();
  const place = await server.createDatabase();
  await using saver = new PostgresSaver({ url: place });
  await saver.setup();
  const pid = await serverOf(place);
  return { place, stop: () => server.stop(), serverTime: () => serverTime(pid) };
}

const most: Racer = { name: names.most, unit: "steps", open: async (url) => runs(256, new PostgresSaver({ url })) };
const bare: Racer = { name: names.steps, unit: "steps", open: (url) => bareSteps(256, url) };
const part = partAim("… as a part of what a bare loop of the same statement reaches", names.most, names.steps);

export const postgresRace: Race = {
  name: "postgres",
  title: "Postgres",
  start,
  racers: [
    { name: "agentmatic, 64 runs at once", unit: "steps", open: async (url) => runs(64, new PostgresSaver({ url })) },
    most,
    bare,
    { name: names.life, unit: "steps", open: (url) => bareRuns(256, url) },
    { name: names.full, unit: "commits", open: (url) => bareCommits(256, url) },
    { name: "LangGraph.js, 64 runs at once", unit: "steps", open: (url) => langgraphRuns(64, url) },
    { name: "DBOS, 64 runs at once", unit: "steps", open: (url) => dbosRuns(64, url) },
    { name: "one row a transaction, 64 connections", unit: "rows", open: (url) => bareRows(64, url) },
  ],
  aims: [
    stepsAim(names.most),
    part,
    partAim("… of full batches of all their statements", names.most, names.life),
    {
      what: "… the same by processor time, the server's included",
      least: 0.7,
      of: (median) => timeOf(median(names.life)) / timeOf(median(names.most)),
    },
    {
      what: "… of full batches of a step's statement, where no run begins or ends",
      of: (median) => median(names.most).perSecond / median(names.full).perSecond,
    },
  ],
};

/**
 * Two of those once more, for five times the rounds. A round of all takes half a minute, and the server vacuums once a minute:
 * that may fall on the same racer again and again, and nine rounds of one program have come to 0.57 and to 0.72.
 */
export const postgresPair: Race = {
  name: "postgres-pair",
  title: "Postgres, runs and the bare loop alone",
  start,
  length: 5,
  leadsIn: true,
  racers: [most, bare],
  aims: [stepsAim(names.most), part],
};

/** By themselves: after half a minute of others' work each first has to come back to the processor's caches. */
export const postgresWrites: Race = {
  name: "postgres-writes",
  title: "Postgres, one write after the other",
  start,
  // One after the other they are few, and a server's code is compiled by how often it runs.
  warmups: 10,
  racers: [
    {
      name: names.commit,
      unit: "commits",
      open: (url) => commits(1, new PostgresSaver({ url, connections: 1 })),
    },
    { name: names.row, unit: "rows", open: (url) => bareRows(1, url) },
  ],
  aims: [
    writeAim("a checkpoint's write at one connection, p50, times a bare row's", names.commit, names.row),
    {
      what: "… the same by processor time, the server's included",
      most: 1.5,
      of: (median) => timeOf(median(names.commit)) / timeOf(median(names.row)),
    },
  ],
};

/** Its first process, of which the others are children. */
async function serverOf(url: string): Promise<number> {
  const sql = postgres(url, { max: 1 });
  const [row] = await sql`SELECT split_part(pg_read_file('postmaster.pid'), chr(10), 1)::int AS pid`;
  await sql.end();
  return row!.pid;
}

/** Processor time of one step or commit, the server's included. */
function timeOf({ cpuUs = Number.NaN, serverUs = Number.NaN }: Sample): number {
  return cpuUs + serverUs;
}
