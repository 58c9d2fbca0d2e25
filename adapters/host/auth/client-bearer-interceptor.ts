/** Client interceptors that add a bearer token (RFC 6750) or another header to every call. */
import type { Interceptor } from "@connectrpc/connect";

/** A bearer token, or a function that is called before each request and can refresh an expiring token. */
export type Token = string | (() => string | Promise<string>);

export function bearerTokenInterceptor(token: Token): Interceptor {
  return (next) => async (request) => {
    const text = typeof token === "string" ? token : await token();
    request.header.set("authorization", `Bearer ${text.trim()}`);
    return await next(request);
  };
}

/** A function is called before each request, and may return undefined to send no header. */
export function headerInterceptor(name: string, value: string | (() => Promise<string | undefined>)): Interceptor {
  return (next) => async (request) => {
    const text = typeof value === "string" ? value : await value();
    if (text !== undefined) request.header.set(name, text);
    return await next(request);
  };
}
