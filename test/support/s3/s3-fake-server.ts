// A minimal in-memory S3 server that reproduces the conditional-write bugs of real ones.
import { createHash } from "node:crypto";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";

export interface S3Quirks {
  /** Overwrites existing objects despite `If-None-Match: *`. */
  readonly ignoresIfNoneMatch?: boolean;
  readonly ignoresIfMatch?: boolean;
  /** Compares ETags without their quotes, or with them. */
  readonly etags?: "bare" | "quoted";
  /** Rejects every `If-Match`, even with the correct ETag. */
  readonly refusesIfMatch?: boolean;
  /** Makes this condition non-atomic: after the check, the write waits until a second writer has passed it too. */
  readonly checksAhead?: "if-none-match" | "if-match";
}

/** How long a non-atomic write waits for a second writer. */
const raceWindowMs = 500;

export class FakeS3Server implements AsyncDisposable {
  readonly objects: Map<string, Buffer> = new Map();
  /** Called for each request. */
  onRequest: (request: { readonly method: string }) => void = () => {};
  readonly #quirks: S3Quirks;
  readonly #server: Server;
  #releaseFirstWriter: (() => void) | undefined;

  private constructor(quirks: S3Quirks) {
    this.#quirks = quirks;
    this.#server = createServer((request, response) => void this.#respond(request, response));
  }

  static async open(quirks: S3Quirks = {}): Promise<FakeS3Server> {
    const server = new FakeS3Server(quirks);
    await new Promise<void>((resolve) => server.#server.listen(0, "127.0.0.1", resolve));
    return server;
  }

  get endpoint(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  async #respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const chunks: Buffer[] = [];
    for await (const chunk of request) chunks.push(chunk as Buffer);
    const key = decodeURIComponent((request.url ?? "").split("?")[0]!);
    const existing = this.objects.get(key);
    this.onRequest({ method: request.method ?? "" });
    const { searchParams } = new URL(request.url ?? "", "http://double");
    if (searchParams.has("list-type")) return this.#list(key, searchParams.get("prefix") ?? "", response);
    if (request.method === "PUT") return this.#put(key, Buffer.concat(chunks), request, response);
    if (request.method === "DELETE") {
      this.objects.delete(key);
      response.writeHead(204).end();
    } else if (existing)
      response.writeHead(200, { etag: etagOf(existing), "content-length": existing.length }).end(existing);
    else response.writeHead(404, { "content-type": "application/xml" }).end("<Error><Code>NoSuchKey</Code></Error>");
  }

  #list(bucket: string, prefix: string, response: ServerResponse): void {
    const start = `${bucket.replace(/\/$/, "")}/`;
    const keys = [...this.objects.keys()].map((key) => key.slice(start.length)).filter((key) => key.startsWith(prefix));
    const contents = keys.sort().map((key) => `<Contents><Key>${key}</Key></Contents>`);
    response.writeHead(200, { "content-type": "application/xml" });
    response.end(`<ListBucketResult><IsTruncated>false</IsTruncated>${contents.join("")}</ListBucketResult>`);
  }

  async #put(key: string, body: Buffer, request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { ignoresIfNoneMatch, ignoresIfMatch, refusesIfMatch, checksAhead, etags = "quoted" } = this.#quirks;
    const existing = this.objects.get(key);
    const none = request.headers["if-none-match"] === "*" && !ignoresIfNoneMatch;
    const match = ignoresIfMatch ? undefined : request.headers["if-match"];
    const current = existing && (etags === "bare" ? etagOf(existing).replaceAll('"', "") : etagOf(existing));
    if ((none && existing) || (match !== undefined && (refusesIfMatch || match !== current))) {
      response
        .writeHead(412, { "content-type": "application/xml" })
        .end("<Error><Code>PreconditionFailed</Code></Error>");
      return;
    }
    if (checksAhead && checksAhead in request.headers) await this.#waitForSecondWriter();
    this.objects.set(key, body);
    response.writeHead(200, { etag: etagOf(body) }).end();
  }

  async #waitForSecondWriter(): Promise<void> {
    if (this.#releaseFirstWriter) return this.#releaseFirstWriter();
    await new Promise<void>((resolve) => {
      this.#releaseFirstWriter = resolve;
      setTimeout(resolve, raceWindowMs).unref();
    });
    this.#releaseFirstWriter = undefined;
  }
}

function etagOf(body: Buffer): string {
  return `"${createHash("md5").update(body).digest("hex")}"`;
}
