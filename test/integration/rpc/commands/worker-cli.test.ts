import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, describe, expect, it } from "vitest";
import { labelsFrom, parseFlags } from "../../../../bin/worker-cli/flags.ts";
import { resolveGraphsAndStore } from "../../../../bin/worker-cli/resolve-graphs-and-store.ts";
import { packageVersion } from "../../../../src/util/package-version.ts";
import { bundled } from "../../../support/bundle.ts";
import { refusingAddress } from "../../../support/network/unreachable.ts";
import { type Child, run, start } from "../../../support/process.ts";
import { waitForWorker } from "../../../support/readiness.ts";
import { until } from "../../../support/wait.ts";

const program = bundled("bin/agentmatic-worker.ts");
const fixtures = bundled("test/fixtures/graphs.ts");
const folder = mkdtempSync(join(tmpdir(), "agentmatic-command-"));
const children: Child[] = [];
const noEnv = {
  AGENTMATIC_GRAPHS: undefined,
  AGENTMATIC_STORE: undefined,
  AGENTMATIC_SQLITE_PATH: undefined,
  DATABASE_URL: undefined,
  PGHOST: undefined,
  PGDATABASE: undefined,
  PGUSER: undefined,
};

afterEach(async () => {
  for (const child of children.splice(0)) await child.kill();
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const parse = (...args: string[]) => parseFlags(args, "1.2.3", () => {});

describe("flags", () => {
  it("are parsed, with defaults", () => {
    expect(parse()).toEqual({ listen: "127.0.0.1:9090", label: {} });
    const given = parse(
      ...["--listen", "0.0.0.0:9090", "--metrics", "[::]:9091", "--graphs", "./g.ts", "--store", "memory:"],
      ...["--region", "eu-west-1", "--label", "gpu=yes", "--label", "a/b=c=d", "--slots", "4", "--name", "box"],
      ...["--drain-ms", "0", "--heartbeat-ms", "250", "--lease-ms", "1000", "--busy-ms", "0"],
      ...["--processes", "3", "--max-memory", "1.5G"],
    );
    expect(given).toEqual({
      listen: "0.0.0.0:9090",
      metrics: "[::]:9091",
      graphs: "./g.ts",
      store: "memory:",
      region: "eu-west-1",
      label: { gpu: "yes", "a/b": "c=d" },
      slots: 4,
      name: "box",
      drainMs: 0,
      heartbeatMs: 250,
      leaseMs: 1000,
      busyMs: 0,
      processes: 3,
      maxMemory: 1.5 * 2 ** 30,
    });
    expect(labelsFrom({ AGENTMATIC_LABELS: "gpu=yes,a/b=c=d" })).toEqual({ gpu: "yes", "a/b": "c=d" });
    expect(() => labelsFrom({ AGENTMATIC_LABELS: "gpu" })).toThrow(
      expect.objectContaining({ code: "InvalidArgument", details: { field: "AGENTMATIC_LABELS" } }),
    );
    expect(parse("--processes", "auto")?.processes).toBe(availableParallelism());
  });

  it.each([
    [["--port", "1"], "--port"],
    [["--listen"], "--listen"],
    [["--listen", "90900"], "--listen"],
    [["--listen", "a:70000"], "--listen"],
    [["--metrics", "http://a:1"], "--metrics"],
    [["--slots", "0"], "--slots"],
    [["--slots", "many"], "--slots"],
    [["--slots", "1.5"], "--slots"],
    [["--slots=-1"], "--slots"],
    [["--drain-ms", "1e3"], "--drain-ms"],
    [["--processes", "0"], "--processes"],
    [["--processes", "all"], "--processes"],
    [["--max-memory", "2"], "--max-memory"],
    [["--max-memory", "0M"], "--max-memory"],
    [["--heartbeat-ms", ""], "--heartbeat-ms"],
    [["--label", "novalue"], "--label"],
    [["--label", "=x"], "--label"],
    [["--lisen", "a:1"], "--lisen"],
    [["graphs.ts"], "graphs.ts"],
  ])("%j is rejected with one line that names the argument", (args, named) => {
    expect(() => parse(...args)).toThrow(expect.objectContaining({ code: "InvalidArgument" }));
    try {
      parse(...args);
    } catch (thrown) {
      const { message } = thrown as Error;
      expect(message).toContain(named);
      expect(message).not.toContain("\n");
    }
  });

  it("help and version are printed", () => {
    let text = "";
    const print = (part: string) => {
      text += part;
    };
    expect(parseFlags(["--version"], "1.2.3", print)).toBeUndefined();
    expect(text).toBe("1.2.3\n");
    expect(parseFlags(["--help"], "1.2.3", print)).toBeUndefined();
    for (const flag of [
      "--listen",
      "--metrics",
      "--graphs",
      "--store",
      "--region",
      "--label",
      "--slots",
      "AGENTMATIC_GRAPHS",
    ]) {
      expect(text).toContain(flag);
    }
  });
});

describe("graphs and store", () => {
  const flags = { listen: "127.0.0.1:0", label: {} };
  const withGraphs = { ...flags, graphs: fixtures };
  const settings = (given: object, env: Record<string, string> = {}, at = folder) =>
    resolveGraphsAndStore({ ...flags, ...given }, env, at);
  const invalidArgument = (message: RegExp, details = {}) =>
    expect.objectContaining({
      code: "InvalidArgument",
      details: expect.objectContaining(details),
      message: expect.stringMatching(message),
    });

  it("the store comes from the flag, then from environment variables in priority order", async () => {
    const all = {
      AGENTMATIC_STORE: "sqlite:a.db",
      DATABASE_URL: "postgres://b",
      PGHOST: "c",
      AGENTMATIC_SQLITE_PATH: "/d e.db",
    };
    const order: (keyof typeof all)[] = ["AGENTMATIC_STORE", "DATABASE_URL", "PGHOST", "AGENTMATIC_SQLITE_PATH"];
    const expected = ["sqlite:a.db", "postgres://b", "postgres:", "sqlite:///d%20e.db"];
    expect((await settings({ ...withGraphs, store: "memory:" }, all)).store).toBe("memory:");
    for (const [index, store] of expected.entries()) {
      const env = Object.fromEntries(order.slice(index).map((name) => [name, all[name]]));
      expect((await settings(withGraphs, env)).store).toBe(store);
    }
    await expect(settings(withGraphs)).rejects.toThrow(invalidArgument(/^--store .*AGENTMATIC_STORE.*DATABASE_URL/));
  });

  it("the graphs come from the flag, the environment or the configuration file", async () => {
    const store = { AGENTMATIC_STORE: "memory:" };
    expect(Object.keys((await settings(withGraphs, store)).graphs)).toContain("echo");
    expect(Object.keys((await settings({}, { ...store, AGENTMATIC_GRAPHS: fixtures })).graphs)).toContain("echo");
    await expect(settings({}, store)).rejects.toThrow(
      invalidArgument(/^--graphs .*AGENTMATIC_GRAPHS.*agentmatic\.config\.ts/),
    );
    const configured = mkdtempSync(join(folder, "configured-"));
    const text = `import { echo } from ${JSON.stringify(fixtures)};\nexport default { graphs: [echo], store: "sqlite:of-config.db" };\n`;
    writeFileSync(join(configured, "agentmatic.config.mjs"), text);
    expect((await settings({}, {}, configured)).store).toBe("sqlite:of-config.db");
    expect((await settings({}, store, configured)).store).toBe("memory:");
    expect((await settings({}, { DATABASE_URL: "postgres://b" }, configured)).store).toBe("sqlite:of-config.db");
  });

  it.each([
    ["./nowhere.ts", /^--graphs \.\/nowhere\.ts /, { reason: "not-found" }],
    ["no-such-package", /^--graphs no-such-package /, { reason: "load-failed" }],
    ["./empty.mjs", /^--graphs \.\/empty\.mjs .*helper/, {}],
    ["./broken.mjs", /^--graphs \.\/broken\.mjs .*the graphs are broken.*broken\.mjs:1\b/, { reason: "load-failed" }],
  ])("rejects --graphs %s with the reason", async (graphs, message, details) => {
    writeFileSync(join(folder, "empty.mjs"), "export const helper = 1;\n");
    writeFileSync(join(folder, "broken.mjs"), 'throw new Error("the graphs are broken");\n');
    await expect(settings({ graphs }, { AGENTMATIC_STORE: "memory:" })).rejects.toThrow(
      invalidArgument(message, details),
    );
  });
});

async function waitForActiveRun(metricsAddress: string): Promise<void> {
  const scrape = async () => (await fetch(`http://${metricsAddress}/metrics`)).text();
  await until(async () => (await scrape()).includes("agentmatic_active_runs 1\n"), { what: "the run to start" });
}

describe("the worker process", () => {
  const launch = async (args: readonly string[], env: Record<string, string | undefined> = {}) => {
    const child = await start(process.execPath, [program, ...args], { cwd: folder, env: { ...noEnv, ...env } });
    children.push(child);
    return child;
  };
  const serving = ["--listen", "127.0.0.1:0", "--metrics", "127.0.0.1:0", "--graphs", fixtures, "--store", "memory:"];

  it.each([
    [["--bogus"], "--bogus"],
    [["--slots", "x"], "--slots"],
    [["--graphs", "./nowhere.ts", "--store", "memory:"], "--graphs"],
    [["--graphs", "./nowhere.ts", "--store", "memory:", "--listen", "127.0.0.1:0", "--processes", "2"], "--graphs"],
    [["--graphs", fixtures], "--store"],
    [["--graphs", fixtures, "--store", "mongodb://h"], "--store"],
  ])("%j exits with code 2 and one line of output", async (args, named) => {
    const { code, output } = await run(process.execPath, [program, ...args], { cwd: folder, env: noEnv });
    expect(code).toBe(2);
    const lines = output
      .split("\n")
      .filter((line) => line !== "" && !/ExperimentalWarning|--trace-warnings/.test(line));
    expect(lines).toEqual([expect.stringContaining(named)]);
  });

  it("exits with code 1 and no stack trace if its port is in use", async () => {
    const first = await launch(serving);
    const { address } = await waitForWorker(first);
    const args = [program, "--listen", address, "--graphs", fixtures, "--store", "memory:"];
    const { code, output } = await run(process.execPath, args, { cwd: folder, env: noEnv });
    expect(code).toBe(1);
    expect(output).toContain(address);
    expect(output).not.toContain("    at ");
  });

  it("--migrate migrates the store and exits, without needing graphs", async () => {
    for (const store of ["memory:", "sqlite:migrated.db"]) {
      const args = [program, "--migrate", "--store", store];
      const { code, output } = await run(process.execPath, args, { cwd: folder, env: noEnv });
      const kind = store.replace(/:.*/, "");
      expect(output).toMatch(new RegExp(`^agentmatic-worker: .*${kind}.* \\d+\\b.*\n$`));
      expect(code).toBe(0);
    }
    const args = [program, "--migrate"];
    const { code, output } = await run(process.execPath, args, { cwd: folder, env: noEnv });
    expect([code, output]).toEqual([2, expect.stringMatching(/--store /)]);
  });

  it("prints its version and its help", async () => {
    expect((await run(process.execPath, [program, "--version"])).output.trim()).toBe(packageVersion);
    const { code, output } = await run(process.execPath, [program, "--help"]);
    expect([code, output.includes("--listen <host:port>")]).toEqual([0, true]);
  });

  it("prints its address, and exits with code 0 on SIGTERM", async () => {
    const child = await launch(serving);
    const loopback = expect.stringMatching(/^127\.0\.0\.1:\d+$/);
    expect(await waitForWorker(child)).toEqual({
      address: loopback,
      metrics: loopback,
      id: expect.stringMatching(/^[\w-]{22,}$/),
    });
    expect(child.output).not.toMatch(/\bTLS\b/);
    child.signal("SIGTERM");
    expect(await child.exited).toEqual({ code: 0, signal: null });
  });

  it.runIf(process.platform === "linux")("hides the store password from the process list", async () => {
    const url = `postgres://me:hunter2@${refusingAddress}/db`;
    const child = await launch(["--listen", "127.0.0.1:0", "--graphs", fixtures, "--store", url]);
    await waitForWorker(child);
    expect(readFileSync(`/proc/${child.pid}/cmdline`, "utf8")).not.toContain("hunter2");
    expect(child.output).not.toContain("hunter2");
  });

  it("warns once if it listens on a public address without TLS", async () => {
    const child = await launch([...serving.with(1, "0.0.0.0:0"), "--store", "sqlite:public.db"]);
    expect((await waitForWorker(child)).address).toMatch(/^0\.0\.0\.0:/);
    expect(child.output.split("\n").filter((line) => line.includes("TLS"))).toHaveLength(1);
  });

  it.each([
    [1, "for an unauthenticated public port", "0.0.0.0:0", ["--allow-unauthenticated"]],
    [0, "for a public port with the cluster secret", "0.0.0.0:0", ["--store", "sqlite:public.db"]],
    [
      1,
      "for an unauthenticated public port with --processes",
      "0.0.0.0:0",
      ["--processes", "1", "--allow-unauthenticated"],
    ],
    [0, "for a loopback port", "127.0.0.1:0", ["--processes", "1"]],
    [0, "for a public port with tokens", "0.0.0.0:0", ["--tokens", "known"]],
  ])("reports agentmatic_insecure %i %s", async (value, _where, listen, more) => {
    writeFileSync(join(folder, "known"), "app 0123456789abcdef read,run,work\n");
    const child = await launch([...serving.with(1, listen), ...more]);
    const { metrics } = await waitForWorker(child, { timeoutMs: 30_000 });
    const text = await (await fetch(`http://${metrics}/metrics`)).text();
    expect(text).toMatch(new RegExp(`^agentmatic_insecure ${value}$`, "m"));
  });

  it("rejects a memory store on a public port without authentication, and names the flags to set", async () => {
    const args = [program, ...serving.with(1, "0.0.0.0:0")];
    for (const more of [[], ["--processes", "1"]]) {
      const env = { ...noEnv, AGENTMATIC_TOKENS: "" };
      const { code, output } = await run(process.execPath, [...args, ...more], { cwd: folder, env });
      expect([code, output]).toEqual([2, expect.stringMatching(/--store: .*--tokens.*--allow-unauthenticated/)]);
    }
    writeFileSync(join(folder, "tokens"), "app 0123456789abcdef read,run,work\n");
    const child = await launch([...args.slice(1), "--tokens", "tokens"]);
    expect((await waitForWorker(child)).address).toMatch(/^0\.0\.0\.0:/);
  });

  it("is not ready while draining, and exits immediately on a second signal", async () => {
    const child = await launch([...serving, "--drain-ms", "60000"]);
    const { address, metrics } = await waitForWorker(child);
    const status = async (path: string) => (await fetch(`http://${metrics}${path}`)).status;
    await until(async () => (await status("/readyz")) === 200, { what: "the worker to be ready" });
    const call = fetch(`http://${address}/agentmatic.v1.WorkerService/Execute`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      // This step outlasts the test, so the drain cannot finish.
      body: JSON.stringify({ newRun: { graph: "steps", input: { steps: 1, stepMs: 60_000 } } }),
    }).catch(() => undefined);
    await waitForActiveRun(metrics!);
    child.signal("SIGINT");
    await until(async () => (await status("/readyz")) === 503, { what: "the drain" });
    expect(await status("/healthz")).toBe(200);
    expect(child.exitStatus).toBeUndefined();
    child.signal("SIGTERM");
    expect(await child.exited).toEqual({ code: 143, signal: null });
    await call;
  });

  it("exits cleanly with a run in progress when the drain times out", async () => {
    const child = await launch([...serving, "--drain-ms", "300"]);
    const { address, metrics } = await waitForWorker(child);
    const call = fetch(`http://${address}/agentmatic.v1.WorkerService/Execute`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ newRun: { graph: "steps", input: { steps: 1000, stepMs: 600_000 } } }),
    }).then(
      (response) => response.json(),
      () => undefined,
    );
    await waitForActiveRun(metrics!);
    child.signal("SIGTERM");
    expect(await child.exited).toEqual({ code: 0, signal: null });
    await call;
  });

  it("survives an uncaught error in a node, and fails that run", async () => {
    const child = await launch(serving);
    const { address } = await waitForWorker(child);
    const execute = async (graph: string, input: object) => {
      const response = await fetch(`http://${address}/agentmatic.v1.WorkerService/Execute`, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ newRun: { graph, input } }),
      });
      return (await response.json()) as { end: { status: string; error?: { code: string; message: string } } };
    };
    const { end } = await execute("fault", { how: "timer" });
    expect(end.status).not.toBe("RUN_STATUS_SUCCEEDED");
    expect(child.output).toMatch(/"level":"error",.*"node":"slip",.*"graph":"fault"/);
    expect((await execute("fault", { how: "throw" })).end.error).toMatchObject({ code: "NodeFailed" });
    expect((await execute("echo", { text: "still here" })).end.status).toBe("RUN_STATUS_SUCCEEDED");
    expect(child.exitStatus).toBeUndefined();
  });
});
