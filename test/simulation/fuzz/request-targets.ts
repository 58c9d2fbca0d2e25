/** Fuzz targets that send requests to the real services in every protocol. */
import { AgentmaticError } from "../../../src/errors.ts";
import type { Target } from "./fuzz.ts";
import { mutate, pick, randomInt } from "./mutate.ts";
import { type RecordedRequest, recordRequests, ServiceHost } from "./service-host.ts";

/** The host is replaced after this many inputs, to keep its in-memory store small. */
const hostInputs = 500;
const responseTimeoutMs = 5_000;
const envelopeBytes = 5;

export async function requestTargets(): Promise<Target<RecordedRequest>[]> {
  const all = await recordRequests();
  const kinds: [name: string, matches: (request: RecordedRequest) => boolean][] = [
    ["protobuf RPCs", ({ headers }) => /\+?proto$/.test(headers["content-type"] ?? "")],
    [
      "JSON RPCs",
      ({ path, headers }) => path.startsWith("/agentmatic.") && /json$/.test(headers["content-type"] ?? ""),
    ],
    ["HTTP requests", ({ path }) => !path.startsWith("/agentmatic.")],
  ];
  return kinds.map(([name, matches]) => target(name, all.filter(matches)));
}

const internalErrorPattern = /^500|^\d+ (2|13) |"code":"(internal|unknown|Internal)"|grpc-status: ?(2|13)\b/i;
/** Matches an error response in Connect, gRPC-web or plain HTTP. */
const rejectionPattern = /^4\d\d|^\d+ [1-9]|grpc-status: ?[1-9]|^200 +.*"error":\{"code"/s;
/** gRPC specifies the "internal" status for messages that cannot be parsed or decompressed. */
const parseErrorPattern = /parse( |%20)binary|incomplete( |%20)envelope|know( |%20)how( |%20)to( |%20)decompress/;

function target(name: string, samples: readonly RecordedRequest[]): Target<RecordedRequest> {
  let host: Promise<ServiceHost> | undefined;
  let left = 0;
  const bodies = samples.map(({ body }) => body).filter(({ length }) => length > 0);
  return {
    name,
    generate: (random) => mutateRequest(pick(samples, random), bodies, random),
    async run(request) {
      if (left-- === 0) {
        await (await host)?.close();
        host = ServiceHost.open();
        left = hostInputs;
      }
      host ??= ServiceHost.open();
      const open = await host;
      const timeout = new AbortController();
      const timer = setTimeout(() => timeout.abort(), responseTimeoutMs);
      const response = await open.send(request, timeout.signal);
      const text = await response.text();
      clearTimeout(timer);
      const [fault] = open.faults.splice(0);
      if (fault !== undefined) throw fault;
      if (timeout.signal.aborted) throw new Error(`No response within ${responseTimeoutMs} ms.`);
      const summary = `${response.status} ${response.headers.get("grpc-status") ?? ""} ${text}`;
      if (internalErrorPattern.test(summary) && !parseErrorPattern.test(summary))
        throw new Error(summary.slice(0, 300));
      if (rejectionPattern.test(summary)) throw new AgentmaticError("InvalidArgument", summary.slice(0, 300));
    },
    async close() {
      await (await host)?.close();
    },
  };
}

function mutateRequest(request: RecordedRequest, bodies: readonly Uint8Array[], random: () => number): RecordedRequest {
  if (request.body.length === 0 || random() < 0.05) return { ...request, path: mutatePath(request.path, random) };
  const framed = /grpc|connect/.test(request.headers["content-type"] ?? "");
  if (!framed || random() < 0.1)
    return { ...request, body: mutate([request.body, request.body, request.body, pick(bodies, random)], random) };
  const message = mutate([request.body.subarray(envelopeBytes)], random);
  const body = new Uint8Array(envelopeBytes + message.length);
  new DataView(body.buffer).setUint32(1, message.length);
  body.set(message, envelopeBytes);
  return { ...request, body };
}

const pathFragments = [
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
  parts[randomInt(parts.length, random)] = pick(pathFragments, random);
  return `/${parts.join("").replace(/^\/+/, "")}`;
}
