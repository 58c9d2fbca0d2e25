/** A refusal keeps its code and its beginning however long it is, on every protocol and from every source. */
import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from "node:http2";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { connectRuns } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { type Listener, listen } from "../../../../adapters/host/server/rpc-server.ts";
import { AgentmaticError, maxErrorChars, shortenText } from "../../../../src/errors.ts";
import { silentLogger } from "../../../../src/ports.ts";
import { runRoutes } from "../../../../src/server/rpc/runs/routes.ts";
import { workerRoutes } from "../../../../src/server/rpc/worker/routes.ts";
import { collect } from "../../../support/collect.ts";

const start = "Cannot read: ";
const messages = {
  english: start + "a long row, ".repeat(10_000),
  japanese: start + "請求書の明細、".repeat(5_000),
  emoji: start + "🧾".repeat(20_000),
  "a cut surrogate pair": `${start}🧾`.slice(0, -1),
};
const details = { long: "明".repeat(500), fits: "x".repeat(1_900), field: "input" };
let message = "";
let listener: Listener;
let address: string;

function refuse(): never {
  throw new AgentmaticError("InvalidArgument", message, { details, retryAfterMs: 1_000 });
}

beforeAll(async () => {
  const refusing = { submit: refuse, join: refuse, describe: refuse, execute: refuse } as never;
  listener = await listen({
    address: { host: "127.0.0.1", port: 0 },
    logger: silentLogger,
    access: (headers) => (headers.has("x-refuse") ? refuse() : { subject: "test", actions: ["read", "run", "work"] }),
    routes(router) {
      runRoutes(refusing)(router);
      workerRoutes(refusing, { toJson: () => null })(router);
    },
  });
  address = formatAddress(listener.address);
});

afterAll(() => listener.close());

describe.each(Object.entries(messages))("a refusal with %s", (_name, text) => {
  test.each(["grpc", "grpc-web", "connect"] as const)("keeps its code and details over %s", async (transport) => {
    message = text;
    await using runs = connectRuns(address, { transport });
    const sent = shortenText(text, maxErrorChars).toWellFormed();
    const expected = {
      code: "InvalidArgument",
      message: transport === "grpc" ? expect.stringContaining(sent.slice(0, 101)) : sent,
      details: { fits: details.fits, field: "input" },
    };
    await expect(runs.submit({ graph: "g" })).rejects.toMatchObject(expected);
    await expect(collect(runs.join("r"))).rejects.toMatchObject(expected);
  });
});

const long = messages.japanese;
const newRun = { newRun: { graph: "g", threadId: "t" } };

test.each([
  ["a unary call of the runs", "agentmatic.v1.RunService/Submit", { graph: "g" }, {}, 3],
  ["a stream of the runs", "agentmatic.v1.RunService/Join", { runId: "r" }, {}, 3],
  ["a unary call of a worker", "agentmatic.v1.WorkerService/Execute", newRun, {}, 3],
  ["a stream of a worker", "agentmatic.v1.WorkerService/ExecuteStream", newRun, {}, 3],
  ["the access function", "agentmatic.v1.RunService/Get", {}, { "x-refuse": "yes" }, 3],
  ["the parser of requests", "agentmatic.v1.RunService/Get", { [long]: 1 }, {}, 3],
  ["the health service", "grpc.health.v1.Health/Check", { service: long }, {}, 5],
])("a refusal by %s fits in 8 KiB of gRPC trailers", async (_name, path, request, headers, status) => {
  message = long;
  const session = connect(`http://${address}`);
  onTestFinished(() => session.destroy());
  const trailers = await callGrpc(session, path, request, headers);
  expect(trailers["grpc-status"]).toBe(String(status));
  expect(decodeURIComponent(String(trailers["grpc-message"]))).toMatch(/Cannot read: 請求書.*…$/);
  // RFC 9113, section 6.5.2, counts 32 bytes of overhead for each field.
  const sizes = Object.entries(trailers).map(([name, value]) => name.length + String(value).length + 32);
  expect(sizes.reduce((sum, size) => sum + size)).toBeLessThan(8_192);
});

function callGrpc(session: ClientHttp2Session, path: string, request: object, headers: object) {
  const type = { "content-type": "application/grpc+json" };
  const stream = session.request({ ":method": "POST", ":path": `/${path}`, ...type, ...headers });
  stream.resume().end(encodeEnvelope(0, new TextEncoder().encode(JSON.stringify(request))));
  return new Promise<IncomingHttpHeaders>((resolve, reject) => stream.on("trailers", resolve).on("error", reject));
}
