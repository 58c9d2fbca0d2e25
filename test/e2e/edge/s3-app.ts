/** The edge test app on S3, with a client built from the secrets in `env`. */
import { S3Client } from "@aws-sdk/client-s3";
import { DOMParser, Node } from "@xmldom/xmldom";
import { edgeWorker } from "../../../adapters/edge/mod.ts";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import { trip } from "./app.ts";

interface Env {
  readonly ENDPOINT: string;
  readonly BUCKET: string;
  readonly KEY: string;
  readonly SECRET: string;
  readonly WITHOUT_PARSER?: string;
}

// biome-ignore lint/style/noDefaultExport: edge runtimes take the handler from there
export default edgeWorker((env: Env) => {
  if (!env.WITHOUT_PARSER) Object.assign(globalThis, { DOMParser, Node });
  const client = new S3Client({
    endpoint: env.ENDPOINT,
    region: "auto",
    forcePathStyle: true,
    credentials: { accessKeyId: env.KEY, secretAccessKey: env.SECRET },
    maxAttempts: 1,
    requestChecksumCalculation: "WHEN_REQUIRED",
  });
  return { access: "open", graphs: [trip], store: new S3Saver({ bucket: env.BUCKET, client }) };
});
