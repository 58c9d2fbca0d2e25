/** Executes the code that the recipes for a database step and a signed callback show. */
import { createHmac } from "node:crypto";
import { mkdirSync, readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import postgres from "postgres";
import { beforeAll, expect, it, onTestFinished } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { root } from "../../support/imports.ts";
import { createDatabase } from "../../support/postgres.ts";
import { run } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { snippetsOf } from "./extract-snippets.ts";

const timeoutMs = 60_000;

beforeAll(async () => expect(await buildIfNeeded()).toMatchObject({ ok: true }), 130_000);

it("a database step writes once, despite a kill after its commit and overlapping attempts", {
  timeout: 120_000,
}, async () => {
  const page = "docs/guides/transactions.md";
  const env = { DATABASE_URL: await createDatabase() };
  const sql = postgres(env.DATABASE_URL);
  onTestFinished(() => sql.end());
  await sql.unsafe(/```sql\n(.*?)```/s.exec(readFileSync(join(root, page), "utf8"))![1]!);
  await sql`insert into accounts values ('ada', 0), ('bo', 0)`;
  const cwd = createLinkedProject({
    "deposit.ts": codeOf(page, "file=deposit.ts"),
    "main.ts": `
      import { createApp } from "agentmatic/app";
      import { deposit, sql } from "./deposit.ts";
      const { begin } = sql;
      if (process.argv[2] === "kill") sql.begin = (body) => begin(body).then(() => process.kill(process.pid, "SIGKILL"));
      const app = createApp({ graphs: { deposit }, takeoverMs: 1_000 });
      await app.start();
      const id = "deposit-1";
      if (process.argv[2] === "kill") await app.graphs.deposit.submit({ name: "ada", amount: 40 }, { runId: id });
      console.log(JSON.stringify(await app.graphs.deposit.run(id).result()));
      await app.close();
      await sql.end();`,
    "overlap.ts": `
      import { once, sql } from "./deposit.ts";
      const key = crypto.randomUUID();
      const credit = async (tx) => (await tx\`update accounts set balance = balance + 1 where name = 'bo' returning balance\`)[0];
      await once(key, (tx) => credit(tx).then(() => Promise.reject(new Error("failed")))).catch(() => undefined);
      console.log(JSON.stringify(await Promise.all([1, 2, 3].map(() => once(key, credit)))));
      await sql.end();`,
  });
  const runNode = (...args: string[]) => run(process.execPath, args, { cwd, env, timeoutMs });
  const readBalances = async () => (await sql`select balance from accounts order by name`).map((row) => row.balance);

  expect(await runNode("main.ts", "kill")).toMatchObject({ signal: "SIGKILL" });
  expect(await readBalances()).toEqual([40, 0]);
  expect((await runNode("main.ts")).output).toContain('{"balance":40}');
  expect((await runNode("overlap.ts")).output).toContain(JSON.stringify(Array(3).fill({ balance: 1 })));
  expect(await readBalances()).toEqual([40, 1]);
});

it("only a signed callback continues its run, and a repeated or late one is acknowledged", {
  timeout: timeoutMs,
}, async () => {
  const secret = "a secret of this test";
  const callback = (event: object, key = secret) => {
    const body = JSON.stringify({ eventId: "e1", reference: "7", signed: true, ...event });
    return { method: "POST", body, headers: { "x-signature": createHmac("sha256", key).update(body).digest("hex") } };
  };
  const forged = callback({ signed: false }, "another secret");
  const before = [forged, { ...forged, headers: {} }, callback({ reference: "8" }), callback({}), callback({})];
  const after = [callback({}), callback({ eventId: "e2" })];
  const cwd = createLinkedProject({
    "callback.ts": codeOf("docs/guides/webhooks.md", "file=callback.ts"),
    "main.ts": `
      import { app, POST, startContract } from "./callback.ts";
      const seen = [];
      const post = async (init) => seen.push((await POST(new Request("http://localhost/callback", init))).status);
      await app.start();
      const run = await startContract("7");
      for (const init of ${JSON.stringify(before)}) await post(init);
      seen.push(await run.result());
      for (const init of ${JSON.stringify(after)}) await post(init);
      console.log(seen.join());
      await app.close();`,
  });
  const { output } = await run(process.execPath, ["main.ts"], { cwd, env: { VENDOR_SECRET: secret }, timeoutMs });
  expect(output).toContain("401,401,404,204,204,signed,204,204");
  expect(output.match(/Event \w+ arrived after/g)).toEqual(["Event e2 arrived after"]);
});

function codeOf(page: string, flag: string): string {
  return snippetsOf(page).find(({ flags }) => flags.includes(flag))!.code;
}

function createLinkedProject(files: Record<string, string>): string {
  const folder = createProject({ "package.json": '{ "type": "module" }', ...files });
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(root, join(folder, "node_modules/agentmatic"));
  for (const name of ["zod", "postgres"])
    symlinkSync(join(root, "node_modules", name), join(folder, "node_modules", name));
  return folder;
}
