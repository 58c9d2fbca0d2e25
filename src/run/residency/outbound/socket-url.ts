/** The guard describes every destination as a URL, which spells each host in one way. */

/** A malformed address becomes a host that cannot be declared by accident. */
export function socketUrl(host: string, port: unknown): URL {
  const hostname = host.includes(":") && !host.startsWith("[") ? `[${host}]` : host;
  const scheme = String(port) === "80" ? "http" : "https";
  return URL.parse(`${scheme}://${hostname}:${port ?? ""}`) ?? new URL("https://malformed.invalid");
}

export function portOf({ port, protocol }: URL): string {
  return port || (protocol === "http:" || protocol === "ws:" ? "80" : "443");
}

const loopbackNames: readonly string[] = ["localhost", "127.0.0.1", "[::1]"];

export function isLoopback(hostname: string): boolean {
  return loopbackNames.includes(hostname);
}

/** Returns the name, followed by the other names of the same host. */
export function namesOfHost(hostname: string): readonly string[] {
  return isLoopback(hostname) ? [hostname, ...loopbackNames] : [hostname];
}
