import { S3Saver } from "../../../adapters/s3/mod.ts";
import { startMinio } from "../../support/s3/minio.ts";
import { createBucket, type S3Server, startS3 } from "../../support/s3.ts";
import type { FaultHarness } from "./harness.ts";

export const harness: FaultHarness = harnessOf("s3", startS3);
export const minio: FaultHarness = harnessOf("s3 on MinIO", startMinio);

function harnessOf(name: string, startServer: () => Promise<S3Server>): FaultHarness {
  return {
    name,
    isExpensive: true,
    async start() {
      const server = await startServer();
      const { options } = await createBucket(server.url);
      return {
        port: Number(new URL(server.url).port),
        async open(port, store, timeoutMs) {
          const prefix = store.replaceAll(/\W/g, "-");
          return new S3Saver({ ...options(`http://127.0.0.1:${port}`), prefix, timeoutMs });
        },
        crash: () => server.kill(),
        restart: () => server.start(),
        [Symbol.asyncDispose]: () => server.stop(),
      };
    },
  };
}
