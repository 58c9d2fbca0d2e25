/** Fuzz targets that send requests to the real services in every protocol. */
import { AgentmaticError } from "../../../src/errors.ts";
import type { Target } from "./fuzz.ts";
import { mutate, pick, randomInt } from "./mutate.ts";
import { type RecordedRequest, recordRequests, ServiceHost } from "./service-host.ts";

/** The host is replaced after this many inputs, to keep its in-memory store small. */
const hostInputs = 500;
const answerMs = 5_000;
const envelopeBytes = 5;

export async function requestTargets(): Promise<Target<RecordedRequest>[]> {
  const all = await recordRequests();
  const kinds: [name: string, is: (sent: RecordedRequest) => boolean][] = [
    ["protobuf RPCs", ({ headers }) => /\+?proto$/.test(headers["content-type"] ?? "")],
    [
      "JSON RPCs",
      ({ path, headers }) => path.startsWith("/agentmatic.") && /json$/.test(headers["content-type"] ?? ""),
    ],
    ["HTTP requests", ({ path }) => !path.startsWith("/agentmatic.")],
  ];
  return kinds.map(([name, is]) => target(name, all.filter(is)));
}

const isFault = /^500|^\d+ (2|13) |"code":"(internal|unknown|Internal)"|grpc-status: ?(2|13)\b/i;
/** Matches an error response in Connect, gRPC-web or plain HTTP. */
const isRefusal = /^4\d\d|^\d+ [1-9]|grpc-status: ?[1-9]|^200 +.*"error":\{"code"/s;
/** gRPC specifies the "internal" status for messages that cannot be parsed or decompressed. */
const isNoMessage = /parse binary: |parse%20binary|know how to decompress|know%20how%20to%20decompress/;

function target(name: string, samples: readonly RecordedRequest[]): Target<RecordedRequest> {
  let host: Promise<ServiceHost> | undefined;
  let left = 0;
  const bodies = samples.map(({ body }) => body).filter(({ length }) => length > 0);
  return {
    name,
    make: (random) => mutateRequest(pick(samples, random), bodies, random),
    async take(sent) {
      if (left-- === 0) {
        await (await host)?.close();
        host = ServiceHost.open();
        left = hostInputs;
      }
      host ??= ServiceHost.open();
      const open = await host;
      const late = new AbortController();
      const timer = setTimeout(() => late.abort(), answerMs);
      const answer = await open.send(sent, late.signal);
      const text = await answer.text();
      clearTimeout(timer);
      const [fault] = open.faults.splice(0);
      if (fault !== undefined) throw fault;
      if (late.signal.aborted) throw new Error(`No response within ${answerMs} ms.`);
      const told = `${answer.status} ${answer.headers.get("grpc-status") ?? ""} ${text}`;
      if (isFault.test(told) && !isNoMessage.test(told)) throw new Error(told.slice(0, 300));
      if (isRefusal.test(told)) throw new AgentmaticError("InvalidArgument", told.slice(0, 300));
    },
    async close() {
      await (await host)?.close();
    },
  };
}

function mutateRequest(sent: RecordedRequest, bodies: readonly Uint8Array[], random: () => number): RecordedRequest {
  if (sent.body.length === 0 || random() < 0.05) return { ...sent, path: mutatePath(sent.path, random) };
  const framed = /grpc|connect/.test(sent.headers["content-type"] ?? "");
  if (!framed || random() < 0.1)
    return { ...sent, body: mutate([sent.body, sent.body, sent.body, pick(bodies, random)], random) };
  const message = mutate([sent.body.subarray(envelopeBytes)], random);
  const body = new Uint8Array(envelopeBytes + message.length);
  new DataView(body.buffer).setUint32(1, message.length);
  body.set(message, envelopeBytes);
  return { ...sent, body };
}

const pieces = [
  "%00",
  "%ff",
  "%2e%2e%2f",
  "..",
  "x".repeat(5_000),
  "-1",
  "1e9",
  "&limit=0",
  "&events=,",
  "%F0%9F",
  "__proto__",
  "",
];

function mutatePath(path: string, random: () => number): string {
  const parts = path.split(/(?<=[/=&?])/);
  parts[randomInt(parts.length, random)] = pick(pieces, random);
  return `/${parts.join("").replace(/^\/+/, "")}`;
}
