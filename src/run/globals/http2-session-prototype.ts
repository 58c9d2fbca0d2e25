import { findBuiltinModule } from "../../util/optional-runtime-apis.ts";

interface UnconnectedSession {
  on(event: "error", listener: () => void): UnconnectedSession;
  destroy(): void;
}

/** Returns the prototype of HTTP/2 client sessions. The class is not exported, so this creates a session on a socket that never connects. */
export function findHttp2SessionPrototype<Session>(): Session | undefined {
  const http2 = findBuiltinModule<{ connect(url: string, options: object): UnconnectedSession }>("node:http2");
  const net = findBuiltinModule<{ Socket: new () => object }>("node:net");
  // Cloudflare Workers have stubs that throw, and therefore no HTTP/2 client.
  try {
    const createConnection = () => Object.assign(new net!.Socket(), { connecting: true });
    const session = http2!.connect("http://localhost", { createConnection }).on("error", () => {});
    session.destroy();
    return Object.getPrototypeOf(session);
  } catch {
    return undefined;
  }
}
