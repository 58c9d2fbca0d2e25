/** Runs a temporary Prometheus server, and lints metrics with promtool. */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { freeAddresses } from "../free-port.ts";
import { requireProgram } from "../tools.ts";
import { until } from "../wait.ts";

function programOf(name: "prometheus" | "promtool"): string {
  return requireProgram("prometheus", name).path;
}

/** Returns the problems that `promtool check metrics` reports, or "" if there are none. */
export function lintMetrics(text: string): string {
  const program = programOf("promtool");
  const { stdout, stderr, status } = spawnSync(program, ["check", "metrics"], { input: text, encoding: "utf8" });
  return `${stdout}${stderr}${status === 0 ? "" : `exit code ${status}`}`.trim();
}

export class Prometheus implements AsyncDisposable {
  readonly #url: string;
  readonly #child: ChildProcess;
  readonly #folder: string;

  private constructor(url: string, child: ChildProcess, folder: string) {
    this.#url = url;
    this.#child = child;
    this.#folder = folder;
  }

  /** Each second, scrapes `targets` (`HOST:PORT`, optionally by namespace) and evaluates `rules`, the text of a rule file. */
  static async start(
    targets: string[] | Readonly<Record<string, string[]>>,
    rules = "groups: []",
  ): Promise<Prometheus> {
    const program = programOf("prometheus");
    const folder = mkdtempSync(join(tmpdir(), "agentmatic-prometheus-"));
    const config = join(folder, "prometheus.yml");
    const groups = Array.isArray(targets)
      ? [{ targets }]
      : Object.entries(targets).map(([namespace, each]) => ({ targets: each, labels: { namespace } }));
    const job = { job_name: "workers", static_configs: groups };
    const global = { scrape_interval: "1s", evaluation_interval: "1s" };
    writeFileSync(join(folder, "rules.yml"), rules);
    // JSON is valid YAML.
    writeFileSync(config, JSON.stringify({ global, rule_files: ["rules.yml"], scrape_configs: [job] }));
    const [address = ""] = await freeAddresses(1);
    const flags = [`--config.file=${config}`, `--storage.tsdb.path=${folder}/data`, `--web.listen-address=${address}`];
    // The shell kills the server when stdin closes, which happens even if this process is killed.
    const watchdogScript = `"$@" & server=$!; cat > /dev/null; kill -9 $server`;
    const child = spawn("sh", ["-c", watchdogScript, "sh", program, ...flags], { stdio: ["pipe", "ignore", "ignore"] });
    const prometheus = new Prometheus(`http://${address}`, child, folder);
    const isReady = () =>
      fetch(`http://${address}/-/ready`).then(
        ({ ok }) => ok,
        () => false,
      );
    await until(isReady, { what: "Prometheus to be ready", timeoutMs: 60_000 });
    return prometheus;
  }

  /** Runs an instant query. The keys of the result are each series' labels as JSON. */
  async query(query: string): Promise<ReadonlyMap<string, number>> {
    const response = await fetch(`${this.#url}/api/v1/query?${new URLSearchParams({ query })}`);
    const { data } = (await response.json()) as { data: { result: { metric: object; value: [number, string] }[] } };
    return new Map(data.result.map(({ metric, value }) => [JSON.stringify(metric), Number(value[1])]));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const exited = new Promise((done) => this.#child.once("exit", done));
    this.#child.stdin?.end();
    await exited;
    rmSync(this.#folder, { recursive: true, force: true });
  }
}
