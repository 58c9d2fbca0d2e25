// Provides a real S3 server: AGENTMATIC_TEST_S3 if set, or a Ceph gateway shared by the vitest run.
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { connect } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import {
  CreateBucketCommand,
  DeleteBucketCommand,
  DeleteObjectsCommand,
  ListObjectsV2Command,
  S3Client,
} from "@aws-sdk/client-s3";
import type { S3SaverOptions } from "../../adapters/s3/mod.ts";
import { findGateway } from "./s3/ceph-binaries.ts";
import { requireTool } from "./tools.ts";

export interface S3Server {
  /** `http://KEY:SECRET@host:port`. */
  readonly url: string;
  /** Kills the server, losing only unacknowledged requests. `start` restarts it on the same port. */
  kill(): Promise<void>;
  start(): Promise<void>;
  stop(): Promise<void>;
}

const maxDeletePages = 100;

/** Starts a dedicated server, which takes about ten seconds. It stops when this process ends, even if it is killed. */
export async function startS3(): Promise<S3Server> {
  requireTool("ceph", findGateway);
  const supervisor = spawn(process.execPath, [join(import.meta.dirname, "s3/ceph-supervisor.ts")], {
    // A separate process group lets Ctrl-C stop the tests before the server.
    detached: true,
    stdio: ["pipe", "pipe", "inherit"],
    env: { ...process.env, NODE_NO_WARNINGS: "1" },
  });
  const closed = new Promise<void>((resolve) => supervisor.once("close", () => resolve()));
  const lines = createInterface({ input: supervisor.stdout })[Symbol.asyncIterator]();
  const expectStatus = async (wanted: string): Promise<string> => {
    const { value = "", done } = await lines.next();
    const [, status, rest = ""] = /^(\w+) ?(.*)$/.exec(String(value)) ?? [];
    if (status === wanted) return rest;
    throw new Error(
      done ? "The S3 supervisor exited without reporting a status." : (JSON.parse(rest || '""') as string),
    );
  };
  const stop = async (): Promise<void> => {
    supervisor.ref();
    supervisor.stdin.end();
    await closed;
  };
  const sendCommand = async (command: string, response: string): Promise<void> => {
    supervisor.stdin.write(`${command}\n`);
    await expectStatus(response);
  };
  try {
    const url = await expectStatus("ready");
    // A process that forgets to stop its server can still end, and the server ends with it.
    supervisor.unref();
    for (const pipe of [supervisor.stdin, supervisor.stdout]) (pipe as unknown as { unref(): void }).unref();
    return { url, stop, kill: () => sendCommand("stop", "stopped"), start: () => sendCommand("start", "started") };
  } catch (error) {
    await stop();
    throw error;
  }
}

export interface TestBucket {
  readonly bucket: string;
  readonly endpoint: string;
  /** Returns saver options with a new client. */
  options(endpoint?: string): S3SaverOptions & { readonly client: S3Client };
}

/** Creates an empty bucket on `server`, which defaults to the shared one (see runner/global-setup.ts). */
export async function createBucket(server?: string): Promise<TestBucket> {
  const url = new URL(server ?? process.env.AGENTMATIC_TEST_S3 ?? (await sharedUrl()));
  const bucket = `agentmatic-test-${randomBytes(6).toString("hex")}`;
  const client = clientOf(url);
  await client.send(new CreateBucketCommand({ Bucket: bucket }));
  client.destroy();
  const options = (endpoint?: string) => ({ bucket, client: clientOf(url, endpoint) });
  return { bucket, endpoint: url.origin, options };
}

/** Empties and deletes a bucket, to clean up an external server. */
export async function dropBucket({ bucket, options }: TestBucket): Promise<void> {
  const { client } = options();
  for (let page = 0; page < maxDeletePages; page++) {
    const { Contents = [] } = await client.send(new ListObjectsV2Command({ Bucket: bucket }));
    if (Contents.length === 0) break;
    const Objects = Contents.map(({ Key }) => ({ Key }));
    await client.send(new DeleteObjectsCommand({ Bucket: bucket, Delete: { Objects } }));
  }
  await client.send(new DeleteBucketCommand({ Bucket: bucket }));
  client.destroy();
}

/** Pass `endpoint` to reach the server through a proxy. */
export function clientOf(url: URL, endpoint: string = url.origin): S3Client {
  return new S3Client({
    endpoint,
    region: "us-east-1",
    forcePathStyle: true,
    credentials: { accessKeyId: url.username, secretAccessKey: url.password },
    maxAttempts: 1,
    requestChecksumCalculation: "WHEN_REQUIRED",
    responseChecksumValidation: "WHEN_REQUIRED",
  });
}

/** Returns the URL, with credentials, of the server shared by the vitest run or, outside vitest, by this process. */
export async function sharedUrl(): Promise<string> {
  const broker = process.env.AGENTMATIC_TEST_S3_BROKER;
  if (broker) return requestFromBroker(broker);
  processServer ??= startS3();
  return (await processServer).url;
}

let processServer: Promise<S3Server> | undefined;

function requestFromBroker(path: string): Promise<string> {
  return new Promise((resolve, reject) => {
    let response = "";
    const socket = connect(path);
    socket.setEncoding("utf8").on("data", (text: string) => {
      response += text;
    });
    socket.once("error", reject);
    socket.once("end", () => {
      const { url, error } = JSON.parse(response || '{"error":"the test run is over"}') as {
        url?: string;
        error?: string;
      };
      if (url) resolve(url);
      else reject(new Error(error));
    });
  });
}
