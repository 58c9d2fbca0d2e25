/** The S3 conformance harness. Cases share a bucket, and each store gets its own prefix. */
import { randomBytes } from "node:crypto";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import type { OpenOptions } from "../../../src/testing/conformance/conformance-case.ts";
import { findGateway } from "../../support/s3/ceph-binaries.ts";
import { createBucket, type TestBucket } from "../../support/s3.ts";
import { requireTool } from "../../support/tools.ts";
import type { Harness, HarnessContext } from "./harness.ts";

let bucket: Promise<TestBucket> | undefined;

export const harness: Harness = {
  name: "s3",
  /** Does not start the server, because this also runs when only other savers are selected. */
  async available() {
    if (!process.env.AGENTMATIC_TEST_S3) requireTool("ceph", findGateway);
    return undefined;
  },
  create: async () => contextOn(await sharedBucket()),
};

function sharedBucket(): Promise<TestBucket> {
  bucket ??= createBucket();
  return bucket;
}

export function contextOn({ options }: Pick<TestBucket, "options">): HarnessContext {
  const folder = `case-${randomBytes(6).toString("hex")}`;
  const clients: S3Saver[] = [];
  // setup() takes about 25 requests, so it runs once per store.
  const setUp = new Set<string>();
  return {
    async open({ store = "main", zone = "", region = "", setup = true }: OpenOptions = {}) {
      const client = new S3Saver({ ...options(), prefix: `${folder}/${store}`, zone, region });
      clients.push(client);
      const storeKey = JSON.stringify([store, zone, region]);
      if (setup && !setUp.has(storeKey)) {
        await client.setup();
        setUp.add(storeKey);
      }
      return client;
    },
    async dispose() {
      for (const client of clients) await client.close();
    },
  };
}
