/** Finds free ports outside the ephemeral range, so that a restarted process can reuse its port. */
import { createServer } from "node:net";

// Each test process takes its ports in turn from a range of its own, so that none is given away while its server is down.
// The ranges lie between 10080, which `fetch` refuses, and the ephemeral ports of Linux (from 32768) and macOS.
const rangeCount = 8;
const rangeSize = 2_700;
const first = 10_100 + (Number(process.env.VITEST_POOL_ID ?? 0) % rangeCount) * rangeSize;
let taken = Math.floor(Math.random() * rangeSize);

/** Returns distinct loopback addresses that are currently free. */
export async function freeAddresses(count: number): Promise<string[]> {
  const addresses = new Set<string>();
  while (addresses.size < count) addresses.add(`127.0.0.1:${await freePort()}`);
  return [...addresses];
}

/**
 * Picks a port for a server that cannot choose its own. An ephemeral port could be taken by an outgoing connection
 * before the server starts.
 */
export async function freePort(): Promise<number> {
  for (;;) {
    const port = first + (taken++ % rangeSize);
    if (await isFree(port)) return port;
  }
}

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}
