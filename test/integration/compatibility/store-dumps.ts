/** Dumps and restores the raw contents of each store, without going through a saver. */
import { execFileSync } from "node:child_process";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { GetObjectCommand, ListObjectsV2Command, PutObjectCommand } from "@aws-sdk/client-s3";
import { createClient, RESP_TYPES } from "@redis/client";
import postgres from "postgres";
import type { Saver } from "../../../src/mod.ts";
import { createDatabase } from "../../support/postgres.ts";
import { startRedis } from "../../support/redis.ts";
import { createBucket } from "../../support/s3.ts";
import { requireProgram } from "../../support/tools.ts";
import type { PublicApi } from "./checkout.ts";
import { region } from "./sample-app.ts";

/** Contents by file name or key. Binary contents are in base64. */
export type Dump = Record<string, string>;

/** The contents of a `STORE.json.gz` fixture. */
export interface StoreFixture {
  dump: Dump;
  histories: object;
  documentFields: string[];
  exportedThread: string[];
}

export interface RawStore {
  /** The variables with which a command opens the store. */
  readonly env: Readonly<Record<string, string>>;
  open(api: PublicApi): Saver;
  dump(): Promise<Dump>;
  restore(dump: Dump): Promise<void>;
}

/** Each function creates an empty store. */
export const rawStores: Readonly<Record<string, (cleanup: AsyncDisposableStack) => Promise<RawStore>>> = {
  async sqlite(cleanup) {
    const folder = await mkdtemp(join(tmpdir(), "agentmatic-release-"));
    cleanup.defer(() => rm(folder, { recursive: true, force: true }));
    const path = join(folder, "store.db");
    return {
      env: { AGENTMATIC_STORE: `sqlite://${path}` },
      open: (api) => new api.SqliteSaver({ path, region }),
      async dump() {
        const database = new DatabaseSync(path);
        database.exec("PRAGMA wal_checkpoint(TRUNCATE)");
        database.close();
        return { file: await readFile(path, "base64") };
      },
      restore: ({ file }) => writeFile(path, file!, "base64"),
    };
  },

  async postgres(cleanup) {
    const url = await createDatabase();
    const sql = postgres(url, { max: 1, onnotice: () => {} });
    cleanup.defer(() => sql.end());
    return {
      env: { AGENTMATIC_STORE: url },
      open: (api) => api.PostgresSaver.fromUrl(url, { region }),
      async dump() {
        const script = execFileSync(requireProgram("postgres", "pg_dump").path, ["--inserts", "--no-owner", url], {
          encoding: "utf8",
          maxBuffer: Number.POSITIVE_INFINITY,
        });
        // The driver cannot run psql commands, and older servers reject some of the settings.
        return { script: script.replace(/^(\\|SET \w+_timeout).*\n/gm, "") };
      },
      async restore({ script }) {
        await sql.unsafe(script!);
      },
    };
  },

  async redis(cleanup) {
    const { url } = cleanup.use(await startRedis());
    const client = await createClient({ url }).connect();
    cleanup.defer(() => client.destroy());
    // Keeps strings searchable in a dump.
    await client.configSet("rdbcompression", "no");
    // Keeps a hash's fields in their order of insertion. In a hash table, even a read can reorder them, and so change the dump.
    await client.configSet("hash-max-ziplist-value", "1000000");
    const binary = client.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer });
    return {
      env: { AGENTMATIC_STORE: url },
      open: (api) => new api.RedisSaver({ url, region }),
      async dump() {
        const dump: Dump = {};
        for (const key of await client.keys("*")) dump[key] = (await binary.dump(key)).toString("base64");
        return dump;
      },
      async restore(dump) {
        for (const [key, value] of Object.entries(dump)) await client.restore(key, 0, Buffer.from(value, "base64"));
      },
    };
  },

  async s3(cleanup) {
    const { bucket: Bucket, endpoint, options } = await createBucket();
    const { client } = options();
    cleanup.defer(() => client.destroy());
    const { accessKeyId, secretAccessKey } = await client.config.credentials();
    return {
      env: {
        AGENTMATIC_STORE: `s3://${Bucket}?endpoint=${endpoint}&path_style=true&bucket_region=us-east-1`,
        AWS_ACCESS_KEY_ID: accessKeyId,
        AWS_SECRET_ACCESS_KEY: secretAccessKey,
      },
      open: (api) => new api.S3Saver({ ...options(), region }),
      async dump() {
        const dump: Dump = {};
        const { Contents = [] } = await client.send(new ListObjectsV2Command({ Bucket }));
        for (const { Key = "" } of Contents) {
          const { Body } = await client.send(new GetObjectCommand({ Bucket, Key }));
          dump[Key] = await Body!.transformToString("base64");
        }
        return dump;
      },
      async restore(dump) {
        for (const [Key, value] of Object.entries(dump))
          await client.send(new PutObjectCommand({ Bucket, Key, Body: Buffer.from(value, "base64") }));
      },
    };
  },
};
