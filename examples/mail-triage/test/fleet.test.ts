import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, describe, expect, it, vi } from "vitest";
import { Fleet } from "../fleet.ts";

const logFolder = mkdtempSync(join(tmpdir(), "mail-triage-"));
afterAll(() => rmSync(logFolder, { recursive: true }));

const fleets: Fleet[] = [];
afterEach(async () => {
  for (const fleet of fleets.splice(0)) await fleet.close();
});

function createFleet(script: string, startMs?: number): Fleet {
  const command = [process.execPath, "-e", script] as const;
  const fleet = new Fleet({ command, env: process.env, logFolder, ...(startMs === undefined ? {} : { startMs }) });
  fleets.push(fleet);
  return fleet;
}

const listening = `console.log("agentmatic-worker listening on 127.0.0.1:4001 (metrics 127.0.0.1:4002) id=" + process.pid); setInterval(() => {}, 1000);`;

/** Returns the process's state code from /proc, where T means stopped. */
function stateOf(pid: number): string {
  try {
    return /^State:\s+(\S)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))![1]!;
  } catch {
    return "gone";
  }
}

describe("fleet", () => {
  it("parses a worker's startup line", async () => {
    const fleet = createFleet(listening);
    const worker = await fleet.start();
    expect(worker).toEqual({
      name: "w1",
      pid: worker.pid,
      address: "127.0.0.1:4001",
      metrics: "127.0.0.1:4002",
      id: String(worker.pid),
    });
    expect((await fleet.start()).name).toBe("w2");
    expect(fleet.up().map((each) => each.name)).toEqual(["w1", "w2"]);
  });

  it.runIf(process.platform === "linux")("kills, freezes and resumes individual workers", async () => {
    const fleet = createFleet(listening);
    const [first, second] = [await fleet.start(), await fleet.start()];
    fleet.freeze(second.name);
    await vi.waitFor(() => expect(stateOf(second.pid)).toBe("T"), 30_000);
    await fleet.kill(first.name);
    expect([fleet.state("w1"), fleet.state("w2"), fleet.up()]).toEqual(["dead", "frozen", []]);
    expect(stateOf(first.pid)).toBe("gone");
    fleet.thaw(second.name);
    await vi.waitFor(() => expect(stateOf(second.pid)).not.toBe("T"), 30_000);
    expect(fleet.up()).toEqual([second]);
    expect(() => fleet.freeze(first.name)).toThrow("w1");
  });

  it.runIf(process.platform === "linux")("stops all workers, including frozen ones", async () => {
    const fleet = createFleet(listening);
    const [first, second] = [await fleet.start(), await fleet.start()];
    fleet.freeze(first.name);
    await fleet.close();
    expect([stateOf(first.pid), stateOf(second.pid)]).toEqual(["gone", "gone"]);
  });

  it("reports why a worker failed to start, with the tail of its log", async () => {
    await expect(createFleet(`console.error("--graphs: no such file"); process.exit(2)`).start()).rejects.toThrow(
      /w1.*\b2\b.*\n--graphs: no such file/,
    );
    await expect(createFleet("setInterval(() => {}, 1000)", 300).start()).rejects.toThrow("300 ms");
    const missing = new Fleet({ command: ["/no/such/program"], env: {}, logFolder });
    await expect(missing.start()).rejects.toThrow("ENOENT");
  });

  it("reports an unexpected exit", async () => {
    const fleet = createFleet(`process.on("SIGTERM", () => process.exit(1)); ${listening}`);
    await fleet.start();
    process.kill(fleet.up()[0]!.pid, "SIGTERM");
    await vi.waitFor(() => expect(fleet.state("w1")).toBe("dead"), 30_000);
    await expect(fleet.unexpectedExit).rejects.toThrow(/w1.*\b1\b/);
  });
});
