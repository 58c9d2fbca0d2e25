/** TLS at both ends of a connection, with certificates that can be renewed while the process runs. */

import { createPrivateKey, X509Certificate } from "node:crypto";
import { createServer, isIP, type Server, type Socket } from "node:net";
import { createSecureContext, createServer as createTlsServer, connect as dial, type TLSSocket } from "node:tls";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../../src/errors.ts";
import type { Logger } from "../../../src/ports.ts";
import { normalizePem, readTextFile } from "../config/read-text-file.ts";

/**
 * TLS credentials. Each value is PEM text or a file path. Files are reloaded, so certificates can be rotated without a
 * restart.
 */
export interface TlsOptions {
  /** The certificate, followed by any intermediate certificates. Required for servers. */
  readonly cert?: string;
  /** The certificate's private key, without a passphrase. */
  readonly key?: string;
  /**
   * The certificate authority that verifies the other side. On a server it enables mTLS. A client without it uses the
   * runtime's trust store.
   */
  readonly ca?: string;
}

/** TLS settings for outgoing connections. */
export interface ClientTls extends TlsOptions {
  /** The name expected in server certificates. Default: the host that is dialled. */
  readonly serverName?: string;
}

type Pem = { readonly [part in keyof TlsOptions]?: string };

const names: OptionNames<ClientTls> = { cert: true, key: true, ca: true, serverName: true };
const parts = ["cert", "key", "ca"] as const;
/** How often a server checks its certificate files for changes. */
const reloadIntervalMs = 5_000;

/** Throws `InvalidArgument` if a file is unreadable or the key does not match the certificate. */
export function checkTls(tls: TlsOptions, side: "server" | "client", field = "tls"): void {
  checkNames(`${field}.`, tls, names);
  if ((tls.cert === undefined) !== (tls.key === undefined))
    throw invalid(field, "needs cert and key together", "incomplete-key-pair");
  if (side === "server" && tls.cert === undefined)
    throw invalid(field, "a server needs cert and key", "no-certificate");
  try {
    checkPem(readPem(tls, field));
  } catch (thrown) {
    if (AgentmaticError.is(thrown)) throw thrown;
    // OpenSSL's messages, such as "no start line", contain no key material and are safe to include.
    throw invalid(field, `cert, key and ca cannot be used: ${thrown instanceof Error ? thrown.message : thrown}`);
  }
}

/** Reads the current PEM values. Throws `InvalidArgument` if a file is unreadable or `ca` contains no certificate. */
export function readPem(tls: TlsOptions, field = "tls"): Pem {
  const entries = parts.flatMap((part) =>
    tls[part] === undefined ? [] : [[part, loadPem(tls[part], `${field}.${part}`)]],
  );
  const pem: Pem = Object.fromEntries(entries);
  // With an empty `ca`, runtimes trust every public CA and would admit any publicly issued certificate.
  if (pem.ca !== undefined && !/-----BEGIN [A-Z0-9 ]*CERTIFICATE-----/.test(pem.ca))
    throw invalid(`${field}.ca`, "has no certificate in PEM format");
  return pem;
}

/**
 * Validates the PEM values. The key is checked explicitly, because Deno accepts a mismatch and then fails every
 * handshake.
 */
function checkPem(pem: Pem): void {
  createSecureContext(pem);
  // OpenSSL silently skips a malformed CA and would then reject every connection.
  if (pem.ca !== undefined) new X509Certificate(pem.ca);
  if (pem.cert === undefined || pem.key === undefined) return;
  if (!new X509Certificate(pem.cert).checkPrivateKey(createPrivateKey(pem.key)))
    throw new Error("the private key does not match the certificate (KEY_VALUES_MISMATCH)");
}

function loadPem(value: string, field: string): string {
  return normalizePem(value.includes("-----BEGIN ") ? value : readTextFile(value, field));
}

export interface SocketServerOptions {
  /** Default: plain TCP. */
  readonly tls?: TlsOptions | undefined;
  /** The TLS handshake timeout. */
  readonly handshakeMs: number;
  readonly logger: Pick<Logger, "log">;
}

/** Creates a TCP or TLS server. Either way, `onSocket` receives a plaintext stream. */
export function createSocketServer(
  { tls, handshakeMs, logger }: SocketServerOptions,
  onSocket: (socket: Socket) => void,
): Server {
  if (!tls) return createServer({ noDelay: true }, onSocket);
  const mutual = tls.ca === undefined ? {} : { requestCert: true, rejectUnauthorized: true };
  let active = readPem(tls);
  const settings = { ALPNProtocols: ["h2", "http/1.1"], minVersion: "TLSv1.2", noDelay: true } as const;
  const server = createTlsServer({ ...settings, ...mutual, ...active, handshakeTimeout: handshakeMs }, onSocket);
  server.on("tlsClientError", (error: Error, socket: TLSSocket) => {
    // A handshake timeout is reported here but does not close the socket.
    socket.destroy();
    logger.log("debug", "Rejected a connection without TLS or without a trusted client certificate", {
      from: socket.remoteAddress ?? "",
      error: error.message,
    });
  });
  const timer = setInterval(() => {
    try {
      const latest = readPem(tls);
      if (parts.every((part) => latest[part] === active[part])) return;
      checkPem(latest);
      active = latest;
      server.setSecureContext(latest);
      logger.log("info", "Loaded the renewed certificate for new connections");
    } catch (thrown) {
      // The certificate may be replaced before its key is. The next check will find both.
      const error = thrown instanceof Error ? thrown.message : String(thrown);
      logger.log("warn", "Failed to load the renewed certificate; keeping the previous one", { error });
    }
  }, reloadIntervalMs);
  timer.unref();
  server.on("close", () => clearInterval(timer));
  return server;
}

/** Opens a TLS connection, rereading the certificate files each time. */
export function connectTls(to: { host: string; port: number }, tls: ClientTls = {}): TLSSocket {
  const name = tls.serverName ?? (isIP(to.host) ? undefined : to.host);
  return dial({ ...to, ...readPem(tls), ALPNProtocols: ["h2"], ...(name === undefined ? {} : { servername: name }) });
}
