/** A backend whose connections are open before an EU run uses them. It prints what became of each call. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer as createHttpServer } from "node:http";
import { createRequire } from "node:module";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import process from "node:process";
import { connect as connectTls, createServer as createTlsServer } from "node:tls";
import { createApp } from "../../../adapters/app/mod.ts";
import { AgentmaticError, configureOutbound, MemorySaver, workflow } from "../../../src/mod.ts";
import { certificate } from "../../support/network/tls.ts";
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
// Postgres clients begin TLS on a connection that is open already.
const [key, cert] = [readFileSync(certificate.worker.key), readFileSync(certificate.worker.cert)];
const secureEcho = createTlsServer({ key, cert }, (socket) => socket.pipe(socket)).listen(0, "127.0.0.1");
const sink = createServer((socket) => socket.resume()).listen(0, "127.0.0.1");
await Promise.all([once(secureEcho, "listening"), once(sink, "listening")]);
const lookup: Untyped = (_name: string, { all }: { all?: boolean }, done: Untyped) =>
  done(null, all ? [{ address: "127.0.0.1", family: 4 }] : "127.0.0.1", 4);
const plain = connect({ host: "worker.internal", port: portOf(secureEcho), lookup });
await once(plain, "connect");
const upgraded = connectTls({ socket: plain, servername: "worker.internal", ca: readFileSync(certificate.authority) });
const undeclared = connect(portOf(sink), "127.0.0.1").on("error", () => undefined);
await Promise.all([once(upgraded, "secureConnect"), once(undeclared, "connect")]);

const declared = [`localhost:${portOf(web)}`, `localhost:${portOf(echo)}`, "worker.internal"];
configureOutbound({ hosts: Object.fromEntries(declared.map((host) => [host, region])) });
process.on("warning", ({ message }) => message.includes("undici") && console.log(message));
const calls: Record<string, (ctx: Untyped) => unknown> = {
  fetch: get,
  "declared socket": () => Promise.all([once(client, "data"), client.write("a")]),
  "accepted socket": () => Promise.all([once(client, "data"), accepted.write("b")]),
  "upgraded socket": () => Promise.all([once(upgraded, "data"), upgraded.write("c")]),
  logger: (ctx) => ctx.log.info("A line"),
  "custom saver": () => app.graphs.call.run("earlier").result(),
  "pool from before the guard": () => insert(pool, "eu"),
  "warm pool": () => insert(pool, "eu"),
  // As Kysely and the transactions of Drizzle do, without an error listener.
  "checked-out client": async () => {
    const checkedOut = await pool.connect();
    await insert(checkedOut, "eu").finally(() => checkedOut.release());
  },
};
const call = workflow("call", (name: string, ctx) => ctx.task("call", async () => void (await calls[name]!(ctx))));
// The store and the logger use a connection to an undeclared host.
class RemoteSaver extends MemorySaver {
  override getRun(...args: Parameters<MemorySaver["getRun"]>) {
    undeclared.write("getRun");
    return super.getRun(...args);
  }
}
const logger = { log: () => void undeclared.write("log") };
const app = createApp({ graphs: { call }, region, store: new RemoteSaver({ region }), logger });
await app.start();
await (await app.graphs.call.submit("logger", { runId: "earlier" })).result();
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
console.log(`store and logger: ${undeclared.destroyed ? "closed" : "open"}`);
console.log(`rows: ${(await pool.query("select string_agg(distinct name, ' ') as names from people")).rows[0].names}`);
process.exit(0);
