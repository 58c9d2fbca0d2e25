// Builds the manual into site/dist, and serves it on this machine. `--build` only builds it.
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { serve } from "@hono/node-server";
import { serveStatic } from "@hono/node-server/serve-static";
import { Hono } from "hono";
import { command, type Outcome, root } from "./command.ts";
import { withInstallLock } from "./install/install-lock.ts";
import { installLocked } from "./install/locked.ts";

const folder = join(root, "site");

export async function buildSite(output: string, env: Readonly<Record<string, string>> = {}): Promise<Outcome> {
  install();
  // Under a test runner, NODE_ENV would select Vue's development build.
  return await command(process.execPath, ["build.ts", output], {
    cwd: folder,
    env: { NODE_ENV: "production", ...env },
  });
}

export async function checkSiteTypes(): Promise<Outcome> {
  install();
  return await command("tsc", ["-p", folder]);
}

export async function serveSite(output: string, port: number): Promise<{ url: string; server: Server }> {
  const { fetch } = new Hono()
    .use(async (c, next) => {
      // A folder's index has relative links, which work only under an address that ends with a slash.
      const { path } = c.req;
      return !path.endsWith("/") && existsSync(join(output, path, "index.html"))
        ? c.redirect(`${path}/`)
        : await next();
    })
    .use(serveStatic({ root: output }))
    .use(serveStatic({ root: output, rewriteRequestPath: (path) => `${path}.html` }))
    .notFound((c) => c.html(readFileSync(join(output, "404.html"), "utf8"), 404));
  const server = serve({ fetch, hostname: "127.0.0.1", port, overrideGlobalObjects: false }) as Server;
  await once(server, "listening");
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, server };
}

/** The site's dependencies have their own lock file, and are installed on first use. */
function install(): void {
  withInstallLock("site", () => installLocked(folder, "the site's dependencies"));
}

if (process.argv[1] === import.meta.filename) {
  const { values } = parseArgs({ options: { build: { type: "boolean" }, port: { type: "string", default: "4173" } } });
  const output = join(folder, "dist");
  console.log("Building the site, which takes about a minute.");
  const { ok, output: log } = await buildSite(output);
  if (!ok) process.stderr.write(log);
  else if (!values.build) console.log(`The manual is at ${(await serveSite(output, Number(values.port))).url}`);
  process.exitCode = ok ? 0 : 1;
}
