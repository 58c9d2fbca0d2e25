/** A backend whose connections are open before an EU run uses them. It prints what became of each call. */
import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { createRequire } from "node:module";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import process from "node:process";
import { createApp } from "../../../adapters/app/mod.ts";
import { AgentmaticError, configureOutbound, MemorySaver, workflow } from "../../../src/mod.ts";
import type { Untyped } from "./real-clients.ts";

const [packages, connectionString] = process.argv.slice(2) as [string, string];
const region = "eu-west-1";
const { Pool }: Untyped = createRequire(`${packages}/index.js`)("pg");
const pool = new Pool({ connectionString, max: 1 });
const insert = (client: Untyped, name: string) => client.query("insert into people values ($1)", [name]);
const portOf = (server: { address(): unknown }) => (server.address() as AddressInfo).port;

// These are opened before the guard is installed.
await pool.query("create table people (name text)");
const web = createHttpServer((_request, response) => response.end("ok")).listen(0, "127.0.0.1");
const echo = createServer((socket) => socket.pipe(socket)).listen(0, "127.0.0.1");
await Promise.all([once(web, "listening"), once(echo, "listening")]);
const get = async () => await (await fetch(`http://127.0.0.1:${portOf(web)}`)).text();
await get();
const accepting = once(echo, "connection");
const client = connect(portOf(echo), "127.0.0.1");
const [accepted] = (await accepting) as [Socket];

configureOutbound({ hosts: { [`localhost:${portOf(web)}`]: region, [`localhost:${portOf(echo)}`]: region } });
process.on("warning", ({ message }) => message.includes("undici") && console.log(message));
const calls: Record<string, () => Promise<unknown>> = {
  fetch: get,
  "declared socket": () => Promise.all([once(client, "data"), client.write("a")]),
  "accepted socket": () => Promise.all([once(client, "data"), accepted.write("b")]),
  "pool from before the guard": () => insert(pool, "eu"),
  "warm pool": () => insert(pool, "eu"),
  // As Kysely and the transactions of Drizzle do, without an error listener.
  "checked-out client": async () => {
    const checkedOut = await pool.connect();
    await insert(checkedOut, "eu").finally(() => checkedOut.release());
  },
};
const call = workflow("call", (name: string, ctx) => ctx.task("call", async () => void (await calls[name]!())));
const app = createApp({ graphs: { call }, region, store: new MemorySaver({ region }), logger: { log() {} } });
await app.start();
for (const name of Object.keys(calls)) {
  const outcome = app.graphs.call.invoke(name, { threadId: crypto.randomUUID(), residency: "eu" });
  console.log(
    `${name}: ${await outcome.then(
      () => "sent",
      (thrown) => AgentmaticError.from(thrown).code,
    )}`,
  );
  await insert(pool, "backend");
}
console.log(`rows: ${(await pool.query("select string_agg(distinct name, ' ') as names from people")).rows[0].names}`);
process.exit(0);
