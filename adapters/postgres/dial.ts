/**
 * A socket on which the protocol can begin, with TLS where it is asked for. The driver would wrap ours in one of its own,
 * which nobody could end in the middle of its handshake without an error that is thrown at no one.
 */
import { Buffer } from "node:buffer";
import { connect, isIP, type Socket } from "node:net";
import { connect as secure } from "node:tls";
import type { Sql } from "postgres";
import { AgentmaticError } from "../../src/errors.ts";
import { lost } from "./failure.ts";
import type { Place } from "./location.ts";

/** As the driver has read them from URL and environment, with those that its types leave out. */
export type Settings = Omit<Sql["options"], "pass"> & {
  /** The caller's own way to a server. */
  readonly socket?: ((settings: Settings) => Socket | Promise<Socket>) | undefined;
  readonly pass?: string | null | (() => string | Promise<string>);
  readonly sslnegotiation?: string | null;
};

// https://www.postgresql.org/docs/current/protocol-flow.html#PROTOCOL-FLOW-SSL
const sslRequest = Buffer.from([0, 0, 0, 8, 4, 210, 22, 47]);

/** `own` is told of each socket as soon as there is one; to destroy the last ends the dial. */
export async function dial(settings: Settings, place: Place, own: (socket: Socket) => void): Promise<Socket> {
  const { path, ssl, sslnegotiation } = settings;
  const plain = settings.socket
    ? await settings.socket(settings)
    : connect(path ? { path } : { ...place, noDelay: true });
  own(plain.on("error", () => {}));
  if (!settings.socket || plain.connecting) await next(plain, "connect");
  if (!ssl) return plain;
  const isDirect = sslnegotiation === "direct";
  if (!isDirect) {
    plain.write(sslRequest);
    const answer = String(await next(plain, "data"));
    if (answer === "N" && (ssl === "prefer" || ssl === "allow")) return plain;
    if (answer === "N")
      throw new AgentmaticError("FailedPrecondition", "Postgres: the server has no TLS, and sslmode asks for it");
    if (answer !== "S") throw lost("CONNECTION_CLOSED");
  }
  const socket = secure({
    socket: plain,
    ...(isIP(place.host) === 0 && !path ? { servername: place.host } : {}),
    ...(isDirect ? { ALPNProtocols: ["postgresql"] } : {}),
    ...(ssl === "require" || ssl === "allow" || ssl === "prefer" ? { rejectUnauthorized: false } : {}),
    ...(typeof ssl === "object" ? ssl : {}),
  });
  own(socket.on("error", () => {}));
  await next(socket, "secureConnect");
  return socket;
}

/** Rejects where the socket fails or ends first. */
function next(socket: Socket, event: string): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const end = () => reject(lost("CONNECTION_CLOSED"));
    if (socket.destroyed) return end();
    socket.once("error", reject).once("close", end);
    socket.once(event, (value) => {
      socket.off("error", reject).off("close", end);
      resolve(value);
    });
  });
}
