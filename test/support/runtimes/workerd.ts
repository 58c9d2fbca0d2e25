/** Runs a bundled handler in workerd, Cloudflare's runtime, by default without Node compatibility. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { rolldown } from "rolldown";
import { freePort } from "../free-port.ts";
import { type Child, start } from "../process.ts";
import { requirePackages } from "../tools.ts";
import { until } from "../wait.ts";

/** Later compatibility dates enable Node's modules, which the handler must not need. */
const defaultCompatibilityDate = "2026-06-01";

export interface WorkerdOptions {
  readonly compatibilityDate?: string | undefined;
  readonly nodeCompat?: boolean;
  /** A PEM certificate that outgoing TLS connections trust. */
  readonly trustedCertificate?: string;
}

/** Bundles `entry` into one file. Without `nodeCompat`, throws if it imports a Node module. */
export async function bundleHandler(entry: string, { minify = false, nodeCompat = false } = {}): Promise<string> {
  const build = await rolldown({
    input: entry,
    platform: "browser",
    external: /^(node|cloudflare):/,
    resolve: { conditionNames: ["workerd", "worker", "browser", "import", "default"] },
  });
  const { output } = await build.generate({ format: "es", minify, codeSplitting: false });
  await build.close();
  const [{ code, imports }] = output;
  if (imports.length > 0 && !nodeCompat) throw new Error(`${entry} needs ${imports.join(", ")}`);
  return code;
}

export interface Workerd extends AsyncDisposable {
  readonly url: string;
  readonly child: Child;
}

export async function startWorkerd(
  code: string,
  env: Readonly<Record<string, string>>,
  { compatibilityDate = defaultCompatibilityDate, nodeCompat, trustedCertificate }: WorkerdOptions = {},
): Promise<Workerd> {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-workerd-"));
  const port = await freePort();
  const bindings = Object.entries(env).map(([name, text]) => `(name = ${quoted(name)}, text = ${quoted(text)})`);
  const tls = trustedCertificate ? `, tlsOptions = (trustedCertificates = [${quoted(trustedCertificate)}])` : "";
  writeFileSync(join(folder, "worker.js"), code);
  writeFileSync(
    join(folder, "config.capnp"),
    `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "main", worker = (
      modules = [(name = "worker.js", esModule = embed "worker.js")],
      compatibilityDate = ${quoted(compatibilityDate)},
      compatibilityFlags = [${nodeCompat ? quoted("nodejs_compat") : ""}],
      bindings = [${bindings.join(", ")}],
      globalOutbound = "net",
    )),
    (name = "net", network = (allow = ["public", "private", "local"]${tls})),
  ],
  sockets = [(name = "http", address = "127.0.0.1:${port}", http = (), service = "main")],
);
`,
  );
  const { default: program } = createRequire(requirePackages("examples/edge"))("workerd") as {
    readonly default: string;
  };
  const child = await start(program, ["serve", join(folder, "config.capnp")]);
  const url = `http://127.0.0.1:${port}`;
  const ready = () =>
    fetch(`${url}/healthz`).then(
      ({ ok }) => ok,
      () => false,
    );
  await until(ready, { what: () => `workerd to start. Output: ${child.output}`, timeoutMs: 20_000 });
  return {
    url,
    child,
    async [Symbol.asyncDispose]() {
      await child.kill();
      rmSync(folder, { recursive: true, force: true });
    },
  };
}

const quoted = (text: string) => JSON.stringify(text);
