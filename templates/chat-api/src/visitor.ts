/** Stands in for a login: each browser gets a random secret in a cookie, and is a user of its own. */
import { createHash, randomUUID } from "node:crypto";

type Handler = (request: Request) => Promise<Response>;

const secrets = new WeakMap<Request, string>();
const yearSeconds = 365 * 24 * 60 * 60;

/** The ID appears in the console and in logs. It is a hash, so that a reader cannot act as that user. */
export function visitorOf(request: Request): string {
  return `visitor-${createHash("sha256").update(secrets.get(request)!).digest("hex").slice(0, 24)}`;
}

/** Gives a browser its cookie with its first response, and lets `handler` call `visitorOf`. */
export function withVisitors(handler: Handler): Handler {
  return async (request) => {
    const known = /(?:^|; )visitor=([\da-f-]{36})(?:;|$)/.exec(request.headers.get("cookie") ?? "")?.[1];
    const secret = known ?? randomUUID();
    secrets.set(request, secret);
    const response = await handler(request);
    if (known) return response;
    const isHttps = (request.headers.get("x-forwarded-proto") ?? request.url).startsWith("https");
    const attributes = `Path=/; Max-Age=${yearSeconds}; HttpOnly; SameSite=Lax${isHttps ? "; Secure" : ""}`;
    response.headers.append("set-cookie", `visitor=${secret}; ${attributes}`);
    return response;
  };
}
