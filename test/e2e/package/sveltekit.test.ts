/** Builds and stops a SvelteKit site that has the files of docs/backend/frameworks.md. */
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { buildIfNeeded } from "../../../scripts/build.ts";
import { freePort } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { run, start } from "../../support/process.ts";
import { requirePackages } from "../../support/tools.ts";
import { checkoutRoute, expectCheckoutToOutlastSigterm } from "./checkout-during-sigterm.ts";

const timeoutMs = 240_000;
const guide = readFileSync(join(root, "docs/backend/frameworks.md"), "utf8");
const files: Record<string, string> = {
  ...Object.fromEntries(
    [...guide.matchAll(/^```js file=(src\/\S+)\n(.*?)^```/gms)].map(([, name, code]) => [name!, code!]),
  ),
  "package.json": JSON.stringify({ type: "module", dependencies: { agentmatic: "*" } }),
  "vite.config.js": `import adapter from "@sveltejs/adapter-node";
    import { sveltekit } from "@sveltejs/kit/vite";
    export default { plugins: [sveltekit({ adapter: adapter() })], ssr: { external: ["agentmatic"] } };`,
  "src/app.html": "<html><head>%sveltekit.head%</head><body><div>%sveltekit.body%</div></body></html>",
  "src/lib/agents.js": `import { workflow } from "agentmatic";
    import { createApp } from "agentmatic/app";
    export const app = createApp({ graphs: { support: workflow("support", async () => "noted") } });
    export const agents = app.handler({ access: "open", basePath: "/api/agents" });
    process.on("sveltekit:shutdown", () => setTimeout(() => console.log("receipt sent"), 500));`,
  // Prerendering calls the init hook during the build.
  "src/routes/terms/+server.js": 'export const prerender = true; export const GET = () => new Response("Terms");',
  "src/routes/checkout/+server.js": `import { app } from "../../lib/agents.js";${checkoutRoute()}`,
};

it(
  "the build starts no app, an open request and the site's own shutdown outlast SIGTERM, and Ctrl-C stops vite dev",
  async () => {
    expect(await buildIfNeeded()).toMatchObject({ ok: true });
    const packages = requirePackages("sveltekit");
    const cwd = mkdtempSync(join(dirname(packages), ".project-"));
    onTestFinished(() => rmSync(cwd, { recursive: true, force: true }));
    for (const [name, text] of Object.entries(files)) {
      mkdirSync(dirname(join(cwd, name)), { recursive: true });
      writeFileSync(join(cwd, name), text);
    }
    mkdirSync(join(cwd, "node_modules"));
    symlinkSync(root, join(cwd, "node_modules/agentmatic"));
    const env = { npm_lifecycle_event: undefined, NODE_ENV: undefined, DATABASE_URL: undefined };
    const vite = join(packages, ".bin/vite");
    const build = await run(process.execPath, [vite, "build"], { cwd, env, timeoutMs });
    expect(build).toMatchObject({ code: 0, output: expect.stringContaining("this process is a build") });
    expect(existsSync(join(cwd, "agentmatic.db"))).toBe(false);

    const port = await freePort();
    const url = `http://127.0.0.1:${port}`;
    const address = { HOST: "127.0.0.1", PORT: String(port), ORIGIN: url };
    await using server = await start(process.execPath, ["build"], { cwd, env: { ...env, ...address } });
    await server.line(/Listening on/, { timeoutMs });
    expect((await fetch(`${url}/api/agents/readyz`)).status).toBe(200);
    await expectCheckoutToOutlastSigterm(server, cwd, port);
    expect(server.exitStatus).toEqual({ code: 0, signal: null });

    // Vite's listener only sends the signal again. Waiting for it to stop the server would take all of drainMs, which outlasts this test.
    const hooks = join(cwd, "src/hooks.server.js");
    writeFileSync(hooks, readFileSync(hooks, "utf8").replace("bootApp(app)", "bootApp(app, { drainMs: 3_600_000 })"));
    const devArgs = [vite, "dev", "--host", "127.0.0.1", "--port", String(port)];
    await using dev = await start(process.execPath, devArgs, { cwd, env });
    await dev.line(/ready in/, { timeoutMs });
    expect((await fetch(`${url}/api/agents/readyz`)).status).toBe(200);
    dev.signal("SIGINT");
    expect(await dev.exited).toEqual({ code: 0, signal: null });
  },
  timeoutMs,
);
