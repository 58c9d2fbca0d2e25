/** The libraries in `tools/libraries`, connected to a mock service on loopback and to a real Postgres. */
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { createOpenAI } from "@ai-sdk/openai";
import { generateText } from "ai";
import { createDatabase } from "../../support/postgres.ts";
import { requirePackages } from "../../support/tools.ts";

// biome-ignore lint/suspicious/noExplicitAny: the libraries are not installed when the tests are type-checked
export type Untyped = any;

export const secret = "Zq7madeUpKey4Tests9Xw";

export interface Reply {
  readonly status?: number;
  readonly headers?: Record<string, string>;
  /** Without one, the service never answers. */
  readonly body?: unknown;
}

export async function openClients() {
  const load: (name: string) => Untyped = createRequire(join(requirePackages("libraries"), "index.js"));
  let reply: Reply = { body: "" };
  const service = createServer((request, response) => {
    const { status = 200, headers, body } = reply;
    if (body === undefined) return;
    const common = { "content-type": "application/json", "x-request-id": "r1", "request-id": "r1", etag: '"e1"' };
    request.resume().on("end", () => {
      response.writeHead(status, { ...common, ...headers }).end(typeof body === "string" ? body : JSON.stringify(body));
    });
  });
  await once(service.listen(0, "127.0.0.1"), "listening");
  const { port } = service.address() as AddressInfo;
  const url = `http://127.0.0.1:${port}`;
  const databaseUrl = await createDatabase();
  const modelOptions = { apiKey: secret, baseURL: url, maxRetries: 0 };
  const { S3Client, PutObjectCommand, GetObjectCommand } = load("@aws-sdk/client-s3");
  const s3 = new S3Client({
    endpoint: url,
    region: "eu-west-1",
    forcePathStyle: true,
    maxAttempts: 1,
    defaultsMode: "standard",
    credentials: { accessKeyId: secret, secretAccessKey: secret },
  });
  const slackOptions = {
    slackApiUrl: `${url}/`,
    retryConfig: { retries: 0 },
    rejectRateLimitedCalls: true,
    logLevel: "error",
  };
  const slack = new (load("@slack/web-api").WebClient)(secret, slackOptions);
  const stripeOptions = { host: "127.0.0.1", port, protocol: "http", telemetry: false, maxNetworkRetries: 0 };
  const stripe = load("stripe")(secret, stripeOptions);
  const pool = new (load("pg").Pool)({ connectionString: databaseUrl, max: 1 });
  const postgres = load("postgres");
  const sql = (postgres.default ?? postgres)(databaseUrl, { max: 1 });
  const prompt = { model: "any", max_tokens: 10, messages: [{ role: "user", content: "Hello" }] };
  const github = new (load("@octokit/rest").Octokit)({ baseUrl: url, auth: secret, log: { error() {} } });
  const model = createOpenAI(modelOptions).chat("any");
  const soon = () => AbortSignal.timeout(20);
  const requests = {
    github: () => github.issues.create({ owner: "acme", repo: "shop", title: "Hello" }),
    generateText: () => generateText({ model, prompt: "Hello", maxRetries: 1 }),
    axiosWithTimeout: () => load("axios").get(url, { proxy: false, signal: soon() }),
    axiosFetchWithTimeout: () => load("axios").get(url, { adapter: "fetch", signal: soon() }),
    axiosAborted: () => load("axios").get(url, { proxy: false, signal: AbortSignal.abort() }),
    s3WithTimeout: () => s3.send(new GetObjectCommand({ Bucket: "b", Key: "k" }), { abortSignal: soon() }),
    s3Aborted: () => s3.send(new GetObjectCommand({ Bucket: "b", Key: "k" }), { abortSignal: AbortSignal.abort() }),
    openai: () => new (load("openai").OpenAI)(modelOptions).chat.completions.create(prompt),
    anthropic: () => new (load("@anthropic-ai/sdk").Anthropic)(modelOptions).messages.create(prompt),
    stripe: () => stripe.paymentIntents.create({ amount: 4_000, currency: "eur" }),
    putObject: () => s3.send(new PutObjectCommand({ Bucket: "b", Key: "k", Body: "x" })),
    getObject: () => s3.send(new GetObjectCommand({ Bucket: "b", Key: "k" })),
    slack: () => slack.chat.postMessage({ channel: "c", text: "Hi" }),
    axios: () =>
      load("axios").get(url, { proxy: false, headers: { authorization: `Bearer ${secret}`, "x-api-key": secret } }),
    fetch: () => fetch(url, { headers: { authorization: secret } }),
  };
  return {
    load,
    pool,
    sql,
    databaseUrl,
    /** Makes a request, which the mock service answers with `answer`. */
    request(name: keyof typeof requests, answer: Reply): Promise<Untyped> {
      reply = answer;
      return requests[name]();
    },
    async close(): Promise<void> {
      s3.destroy();
      service.close().closeAllConnections();
      await Promise.all([pool.end(), sql.end()]);
    },
  };
}

export type Clients = Awaited<ReturnType<typeof openClients>>;
