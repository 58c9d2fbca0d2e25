/** Runs the commands of the installation page and the Deno and Bun page, with no Node on PATH. It needs the npm registry. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { pack } from "../../../scripts/package.ts";
import { freePort } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { runtimes } from "../../support/runtimes.ts";
import { sampled } from "../../support/seed.ts";
import { userEnv } from "./starter-project.ts";

const timeoutMs = 300_000;
const clone = mkdtempSync(join(tmpdir(), "agentmatic-clone-"));
const graphs = `import { entrypoint } from "agentmatic";
export const shout = entrypoint({ name: "shout" }, async (text: string) => text.toUpperCase());`;

beforeAll(async () => void (await pack(clone)), timeoutMs);
afterAll(() => rmSync(clone, { recursive: true }));

function codeBlocks(page: string, info: string): string[] {
  const text = readFileSync(join(root, "docs", page), "utf8").replaceAll("CLONE", clone);
  return [...text.matchAll(/^```(.+)\n([^`]*)^```/gm)].filter((block) => block[1] === info).map((block) => block[2]!);
}

describe.each(
  sampled(
    runtimes().filter(({ name }) => name !== "node"),
    1,
    1,
  ),
)("$name", { timeout: timeoutMs }, ({ name, command }) => {
  const [newProject = "", existingProject = ""] = codeBlocks("start/installation.md", `sh ${name}`);

  function envWithoutNode() {
    const PATH = createProject();
    symlinkSync(command([]).cmd, join(PATH, name));
    for (const program of ["sh", "mkdir", "tar", "gzip"])
      symlinkSync(execFileSync("which", [program], { encoding: "utf8" }).trim(), join(PATH, program));
    return { ...userEnv(), PATH, NODE: undefined, npm_node_execpath: undefined };
  }

  async function shell(cwd: string, script: string): Promise<string> {
    const { code, output } = await run("/bin/sh", ["-ec", script], { cwd, env: envWithoutNode(), timeoutMs });
    expect(code, output).toBe(0);
    return output;
  }

  it("creates a project that passes its checks and compiles to an executable", async () => {
    const folder = createProject();
    expect(await shell(folder, newProject)).toMatch(/\b[1-9]\d* pass/);
    const cwd = join(folder, "shop");
    const build = `agentmatic build agentmatic.config.ts --executable worker --by ${name}`;
    if (name === "deno") {
      // DENORT_BIN avoids a download, but the result cannot be run.
      await shell(cwd, `deno check; deno lint; DENORT_BIN="${command([]).cmd}" deno task ${build}`);
      expect(existsSync(join(cwd, "worker"))).toBe(true);
      return;
    }
    await shell(cwd, `bun --bun ${build}`);
    const address = `127.0.0.1:${await freePort()}`;
    const args = [
      "--listen",
      address,
      "--peers",
      address,
      "--data-dir",
      "raft",
      "--store",
      "sqlite:./runs.db",
      "--console",
    ];
    await using peer = await start(join(cwd, "worker"), args, { cwd: folder });
    await peer.line(/listening on/, { timeoutMs });
    expect((await fetch(`http://${address}/console`)).status).toBe(200);
  });

  it("starts workers and a server in an existing project", async () => {
    const [manifest = "{}"] = codeBlocks("start/installation.md", `json ${name}`);
    const cwd = createProject({ "agentmatic.config.ts": graphs, "package.json": manifest });
    await shell(cwd, existingProject);
    const lines = codeBlocks("deploy/workers.md", `sh ${name}`)
      .join("")
      .trim()
      .split(/(?<!\\)\n/);
    for (const line of lines) {
      const port = String(await freePort());
      const child = await start("/bin/sh", ["-c", `exec ${line.replace(/909\d/g, port)}`], {
        cwd,
        env: envWithoutNode(),
      });
      const post = async (path: string, body: object) => {
        const headers = { "content-type": "application/json" };
        return await (
          await fetch(`http://127.0.0.1:${port}/${path}`, { method: "POST", headers, body: JSON.stringify(body) })
        ).text();
      };
      try {
        await child.line(/listening on/, { timeoutMs });
        if (line.includes(" serve ")) {
          await post("runs", { graph: "shout", input: "hello", runId: "r1" });
          expect(await (await fetch(`http://127.0.0.1:${port}/runs/r1/result`)).text()).toContain("HELLO");
        } else {
          expect(await post("agentmatic.v1.WorkerService/Describe", {})).toContain("shout");
        }
      } finally {
        await child.stop(30_000);
      }
    }
  });
});
