/**
 * Measures the stores: durable runs beside the server's own limits and beside others, in interleaved rounds of one run;
 * and what a superstep takes of each store.
 *
 *   node bench/stores/main.ts [--quick] [--rounds N] [--only NAME,NAME]
 *
 * Only figures of one table can be compared on a machine that does other things too. The head of each file says what is
 * measured and what is not.
 */
import { cpus, loadavg, totalmem } from "node:os";
import process from "node:process";
import { parseArgs } from "node:util";
import { installPeers } from "./peers.ts";
import { postgresPair, postgresRace, postgresWrites } from "./postgres.ts";
import { type Race, run, serve } from "./race.ts";
import { redisPair, redisRace } from "./redis.ts";
import { s3Race } from "./s3.ts";
import { sizes, sizesTitle } from "./sizes.ts";
import { sqliteRace } from "./sqlite.ts";

const races: readonly Race[] = [postgresRace, postgresPair, postgresWrites, redisRace, redisPair, sqliteRace, s3Race];

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    quick: { type: "boolean" },
    rounds: { type: "string" },
    only: { type: "string" },
    racer: { type: "string" },
  },
});
const quick = values.quick === true;
const options = { rounds: Number(values.rounds ?? (quick ? 3 : 7)), sampleMs: quick ? 1_000 : 3_000 };
if (!Number.isInteger(options.rounds) || options.rounds < 1) throw new Error("--rounds must be 1 or more");

if (values.racer === undefined) await parent(values.only?.split(","));
else await child(values.racer, positionals[0]!);

async function parent(only: readonly string[] | undefined): Promise<void> {
  const tables = [
    ...races.map((race) => ({ ...race, print: () => run(race, import.meta.filename, options) })),
    { name: "sizes", title: sizesTitle, print: () => sizes(quick) },
  ];
  const names = tables.map(({ name }) => name);
  const unknown = only?.find((name) => !names.includes(name));
  if (unknown !== undefined) throw new Error(`--only ${unknown}: there are ${names.join(", ")}`);
  installPeers();
  const gib = Math.round(totalmem() / 2 ** 30);
  console.log(`Node ${process.versions.node}, ${cpus().length} cores, ${gib} GiB; ${options.rounds} rounds.`);
  for (const { name, title, print } of tables) {
    if (only && !only.includes(name)) continue;
    const text = await print();
    console.log(`\n### ${title}\n\nLoad average ${loadavg()[0]!.toFixed(1)}.\n\n${text}`);
  }
}

async function child(racer: string, place: string): Promise<void> {
  const [name, index] = racer.split("/");
  await serve(races.find((race) => race.name === name)!.racers[Number(index)]!, place);
}
