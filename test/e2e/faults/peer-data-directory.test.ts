import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { hostname, tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe, expect, it } from "vitest";
import { openDataDirectory } from "../../../adapters/host/raft-storage/data-directory.ts";
import { DiskLog } from "../../../src/cluster/peer/log/disk-log.ts";
import { silentLogger, systemPorts } from "../../../src/ports.ts";
import { virtualPorts } from "../../../src/testing/virtual-clock.ts";
import { hasSmallDisks, SmallDisk } from "../../support/faults/small-disk.ts";

const root = mkdtempSync(join(tmpdir(), "agentmatic-folder-"));
afterAll(() => rmSync(root, { recursive: true, force: true }));

const entry = (index: number, bytes = 10) => ({ index, term: 1, type: "normal", data: new Uint8Array(bytes) }) as const;

describe("a peer's data directory", () => {
  it("is locked by one process at a time, and stale locks are replaced", async () => {
    const path = join(root, "locked");
    const first = await openDataDirectory(path, systemPorts);
    await expect(openDataDirectory(path, systemPorts)).rejects.toMatchObject({
      code: "FailedPrecondition",
      message: expect.stringContaining(String(process.pid)),
    });
    await first.close();
    // Simulates the lock file left by a crash: its process has exited, or its PID was reused.
    for (const owner of [`999999999 5 ${hostname()} x`, `${process.pid} 5 ${hostname()} x`]) {
      writeFileSync(join(path, "lock"), owner);
      await (await openDataDirectory(path, systemPorts)).close();
    }
  });

  it("is created recursively, and the error names the path if that fails", async () => {
    await (await openDataDirectory(join(root, "a", "b", "c"), systemPorts)).close();
    const message = expect.stringContaining("/proc/agentmatic/x");
    if (process.platform === "linux") {
      await expect(openDataDirectory("/proc/agentmatic/x", systemPorts)).rejects.toMatchObject({
        code: "Unavailable",
        message,
        cause: { code: "ENOENT" },
      });
    }
  });

  it("rejects writes after a process on another host takes the lock", async () => {
    const path = join(root, "taken");
    const ports = virtualPorts();
    const directory = await openDataDirectory(path, ports);
    const { log } = await DiskLog.open(directory, silentLogger);
    await log.write({ entries: [entry(1)] });
    writeFileSync(join(path, "lock"), "1 5 another-host x");
    await ports.advance(1001);
    await expect(log.write({ entries: [entry(2)] })).rejects.toMatchObject({
      code: "FailedPrecondition",
      message: expect.stringContaining(path),
    });
    const [segment = ""] = await directory.names();
    const lostLock = { code: "FailedPrecondition" };
    await expect(directory.replace(segment, new Uint8Array())).rejects.toMatchObject(lostLock);
    await expect(directory.create(segment)).rejects.toMatchObject(lostLock);
    await expect(directory.extend(segment, 0)).rejects.toMatchObject(lostLock);
    await expect(directory.remove(segment)).rejects.toMatchObject(lostLock);
    await log.close();
    expect(readFileSync(join(path, "lock"), "utf8")).toMatch(/another-host/);
  });

  it.runIf(hasSmallDisks)("keeps durable entries when the disk fills up", async () => {
    using disk = new SmallDisk(1024 * 1024);
    const path = join(disk.path, "peer");
    const { log } = await DiskLog.open(await openDataDirectory(path, systemPorts), silentLogger);
    await log.write({ entries: [entry(1)] });
    disk.fill();
    await expect(log.write({ entries: [entry(2, 100_000)] })).rejects.toMatchObject({ code: "ResourceExhausted" });
    await log.close();
    disk.free();
    const { log: next, stored } = await DiskLog.open(await openDataDirectory(path, systemPorts), silentLogger);
    expect(stored.entries).toEqual([entry(1)]);
    await next.write({ entries: [entry(2)] });
    await next.close();
  });
});
