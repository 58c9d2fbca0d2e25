import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { RedisSaver } from "../../../adapters/redis/mod.ts";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import type { Saver } from "../../../src/mod.ts";
import { createDatabase } from "../../support/postgres.ts";
import { sharedRedis } from "../../support/redis.ts";
import { MemoryBucket } from "../../support/s3/s3-memory-bucket.ts";

const stores: Record<string, () => Promise<(options: { region?: string }) => Saver & AsyncDisposable>> = {
  async sqlite() {
    const folder = await mkdtemp(join(tmpdir(), "agentmatic-region-"));
    onTestFinished(() => rm(folder, { recursive: true, force: true }));
    return (options) => new SqliteSaver({ path: join(folder, "store.db"), ...options });
  },
  async postgres() {
    const url = await createDatabase();
    return (options) => PostgresSaver.fromUrl(url, options);
  },
  async redis() {
    const [url, prefix] = [await sharedRedis(), crypto.randomUUID()];
    return (options) => RedisSaver.fromUrl(url, { prefix, ...options });
  },
  async s3() {
    const bucket = new MemoryBucket();
    return (options) => new S3Saver({ bucket: "runs", client: bucket.client(), ...options });
  },
};

test.each(Object.entries(stores))(
  "%s: a missing region is set explicitly, and only once",
  async (_kind, create) => {
    const open = await create();
    await using first = open({});
    await first.setup();
    const identity = await first.identity();

    await using configured = open({ region: "EU-WEST-1\n" });
    await expect(configured.setup()).rejects.toMatchObject({ code: "FailedPrecondition", details: { stored: "" } });
    await expect(configured.setRegion!("eu west")).rejects.toMatchObject({ code: "InvalidArgument" });
    await configured.setRegion!("eu-west-1");
    await configured.setRegion!("eu-west-1");
    await expect(first.setRegion!("us-east-1")).rejects.toMatchObject({ details: { stored: "eu-west-1" } });
    expect(await configured.identity()).toEqual({ ...identity, region: "eu-west-1" });
  },
  60_000,
);
