import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { entrypoint } from "../../../../src/mod.ts";
import { bundled } from "../../../support/bundle.ts";
import { run } from "../../../support/process.ts";

test("exports and erases one person in a tenant, and fails if the tenant is left out", async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-personal-"));
  const saver = new SqliteSaver({ path: join(folder, "runs.db") });
  onTestFinished(() => saver.close().then(() => rm(folder, { recursive: true })));
  await saver.setup();
  const echo = entrypoint({ name: "echo", checkpointer: saver }, async (text: string) => text);
  for (const user of ["mia", "noah"]) await echo.invoke(`from ${user}`, { threadId: user, tenant: "acme", user });
  const agentmatic = (line: string) =>
    run(process.execPath, ["--no-warnings", bundled("bin/agentmatic.ts"), ...line.split(" ")], {
      cwd: folder,
      env: { AGENTMATIC_STORE: `sqlite:${saver.path}` },
    });

  const { output } = await agentmatic("export --tenant acme --user mia");
  expect(JSON.parse(output)[0]).toMatchObject({ type: "state", threadId: "mia" });
  expect(new Set(output.match(/from \w+/g))).toEqual(new Set(["from mia"]));
  expect(await agentmatic("erase --subject mia")).toMatchObject({
    code: 1,
    output: expect.stringContaining("--tenant acme"),
  });
  expect(await agentmatic("erase --tenant acme --subject mia")).toMatchObject({ code: 0 });
  expect(await agentmatic("erase --user nobody")).toMatchObject({
    code: 0,
    output: expect.stringContaining("nothing was found"),
  });
  expect(await saver.threads({ limit: 10 })).toEqual(["noah"]);
});
