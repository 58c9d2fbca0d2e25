import { createServer } from "node:net";
import { type Env, splitList } from "../../adapters/host/config/environment.ts";
import { parseAddress } from "../../adapters/host/network/address.ts";
import { tlsFrom } from "../../adapters/host/options/tls-options.ts";
import { invalid } from "../../src/errors.ts";
import { defaultServer } from "./default-server.ts";
import type { Flags } from "./worker-flags.ts";

/**
 * Returns the address for `PORT`, or undefined if it is not set. Hosting platforms expect all interfaces, but a stray
 * variable must not expose a worker, so it stays on loopback unless its settings say who may call it.
 */
export function addressFromPort(flags: Flags, env: Env): string | undefined {
  const port = portFrom(env);
  if (port === undefined) return undefined;
  const hasCredentials = flags.tokens || env.AGENTMATIC_TOKENS || flags.jwtKeys || tlsFrom(env, flags)?.ca;
  return `${hasCredentials || flags.allowUnauthenticated ? "0.0.0.0" : "127.0.0.1"}:${port}`;
}

/**
 * A worker often shares `./.env` with a web application. Returns why its `PORT` cannot be the worker's, or undefined if it
 * can.
 */
export async function explainForeignPort(flags: Flags, env: Env): Promise<string | undefined> {
  const { PORT: port, AGENTMATIC_WORKERS: workers } = env;
  if (!port) return undefined;
  if (!isPort(port)) return "it is not a port number";
  const dialed = [...(flags.peers ?? []), ...splitList(workers ?? "")].map((address) =>
    address.trim().split(":").at(-1),
  );
  if (dialed.includes(flags.listen.split(":").at(-1)) && !dialed.includes(port))
    return "the cluster expects the default port";
  return (await canListen(addressFromPort(flags, env)!)) ? undefined : "the port is not available";
}

/**
 * Returns the address of `serve` without `--listen`, and a notice if `PORT` is set. Hosting platforms set `PORT` and expect
 * all interfaces, but a stray variable must not expose the server. One from the project's files may be its web application's.
 */
export async function chooseServerAddress(
  env: Env,
  { isPublic, isFromProject }: { readonly isPublic: boolean; readonly isFromProject: boolean },
): Promise<{ listen: string; notice?: string }> {
  if (!env.PORT) return { listen: defaultServer };
  const advice = "set the address with --listen";
  const ignore = (problem: string) => ({
    listen: defaultServer,
    notice: `warning: ignoring the project's PORT because ${problem}; ${advice}`,
  });
  if (isFromProject && !isPort(env.PORT)) return ignore("it is not a port number");
  const listen = `${isPublic ? "0.0.0.0" : "127.0.0.1"}:${portFrom(env)}`;
  if (!isFromProject) return { listen, notice: `PORT sets the server's address to ${listen}` };
  if (!(await canListen(listen))) return ignore("the port is not available");
  return {
    listen,
    notice: `warning: the project's PORT moves the server from ${defaultServer} to ${listen}; if that port is your application's, ${advice}`,
  };
}

/** Throws `InvalidArgument` if `PORT` is set to anything but a port number. */
function portFrom({ PORT: port }: Env): string | undefined {
  if (!port) return undefined;
  if (!isPort(port)) throw invalid("PORT", "must be a number from 0 to 65535");
  return port;
}

function isPort(text: string): boolean {
  return /^\d{1,5}$/.test(text) && Number(text) <= 65_535;
}

function canListen(address: string): Promise<boolean> {
  const { host, port } = parseAddress("PORT", address);
  const server = createServer((socket) => socket.destroy());
  return new Promise<boolean>((resolve, reject) => {
    server.once("error", reject).listen(port, host, () => server.close(() => resolve(true)));
  }).catch(() => false);
}
