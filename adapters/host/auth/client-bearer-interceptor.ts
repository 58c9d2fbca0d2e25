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

export function headerInterceptor(name: string, value: string): Interceptor {
  return (next) => async (request) => {
    request.header.set(name, value);
    return await next(request);
  };
}
