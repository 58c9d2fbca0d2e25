/** An OTLP/HTTP collector that decodes spans and metrics with the official OpenTelemetry proto files. */
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { loadSync, type ServiceDefinition } from "@grpc/proto-loader";
import { requirePackages } from "../tools.ts";

export interface CollectedSpan {
  readonly name: string;
  readonly traceId: string;
  readonly spanId: string;
  /** "" for a root. */
  readonly parentSpanId: string;
  /** Milliseconds since 1970, with fractions. */
  readonly startMs: number;
  readonly endMs: number;
  readonly attributes: Readonly<Record<string, unknown>>;
  readonly events: readonly { readonly name: string }[];
  readonly failed: boolean;
  /** The attributes of the process that emitted the span. */
  readonly resource: Readonly<Record<string, unknown>>;
}

type Message = Readonly<Record<string, unknown>>;

const services = "opentelemetry/proto/collector";

/** Close the collector after its exporters, so that they can flush. */
export class OtlpCollector implements AsyncDisposable {
  readonly url: string;
  readonly spans: CollectedSpan[] = [];
  /** The names of the metrics received. */
  readonly metrics: Set<string> = new Set();
  readonly #close: () => Promise<void>;

  private constructor(url: string, close: () => Promise<void>) {
    this.url = url;
    this.#close = close;
  }

  static async start(): Promise<OtlpCollector> {
    const folder = join(requirePackages("otlp"), "@opentelemetry", "otlp-grpc-exporter-base");
    const files = [`${services}/trace/v1/trace_service.proto`, `${services}/metrics/v1/metrics_service.proto`];
    const options = { includeDirs: [join(folder, "build/protos")], longs: String, enums: String };
    const definitions = loadSync(files, options);
    const reader = (name: string) => (definitions[name] as ServiceDefinition).Export!.requestDeserialize;
    const readers: Readonly<Record<string, (body: Buffer) => object>> = {
      "/v1/traces": reader("opentelemetry.proto.collector.trace.v1.TraceService"),
      "/v1/metrics": reader("opentelemetry.proto.collector.metrics.v1.MetricsService"),
    };
    const server = createServer(async (request, response) => {
      const read = readers[request.url ?? ""];
      const isProtobuf = request.headers["content-type"] === "application/x-protobuf";
      if (read && isProtobuf) collector.#record(read(await bodyOf(request)) as Message);
      response.writeHead(read && isProtobuf ? 200 : 415, { "content-type": "application/x-protobuf" }).end();
    });
    await new Promise<void>((done) => server.listen(0, "127.0.0.1", done));
    const collector = new OtlpCollector(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, async () => {
      server.closeAllConnections();
      await new Promise((done) => server.close(done));
    });
    return collector;
  }

  #record(request: Message): void {
    for (const group of listOf(request.resourceSpans)) {
      const resource = attributesOf((group.resource as Message).attributes);
      for (const scope of listOf(group.scopeSpans))
        for (const span of listOf(scope.spans)) this.spans.push(spanOf(span, resource));
    }
    for (const group of listOf(request.resourceMetrics))
      for (const scope of listOf(group.scopeMetrics))
        for (const { name } of listOf(scope.metrics)) this.metrics.add(String(name));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#close();
  }
}

function spanOf(span: Message, resource: CollectedSpan["resource"]): CollectedSpan {
  const idOf = (id: unknown) => Buffer.from((id ?? []) as Uint8Array).toString("hex");
  return {
    name: String(span.name),
    traceId: idOf(span.traceId),
    spanId: idOf(span.spanId),
    parentSpanId: idOf(span.parentSpanId),
    startMs: Number(span.startTimeUnixNano) / 1e6,
    endMs: Number(span.endTimeUnixNano) / 1e6,
    attributes: attributesOf(span.attributes),
    events: listOf(span.events).map(({ name }) => ({ name: String(name) })),
    failed: (span.status as Message | null)?.code === "STATUS_CODE_ERROR",
    resource,
  };
}

function attributesOf(pairs: unknown): Readonly<Record<string, unknown>> {
  return Object.fromEntries(listOf(pairs).map(({ key, value }) => [key, readValue(value as Message)]));
}

/** Unwraps an OTLP `AnyValue`, which has exactly one field set. */
function readValue(value: Message): unknown {
  const found = Object.entries(value).find(([name, field]) => name.endsWith("Value") && field !== null);
  return found?.[0] === "intValue" ? Number(found[1]) : found?.[1];
}

function listOf(value: unknown): readonly Message[] {
  return (value ?? []) as readonly Message[];
}

async function bodyOf(request: IncomingMessage): Promise<Buffer> {
  const chunks: Buffer[] = [];
  for await (const chunk of request) chunks.push(chunk as Buffer);
  return Buffer.concat(chunks);
}
