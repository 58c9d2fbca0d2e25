import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { pipeline } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";

/** What starts a request in each protocol: Postgres's Execute message, a Redis command array, an HTTP request line. */
const requestPattern = /E\0\0\0\t\0|\*\d+\r\n\$| HTTP\/1\.1\r\n/g;
const loopbackAddress = /127\.0\.0\.1:(\d+)/;

/** A TCP proxy that counts traffic, and can add latency. */
export class MeteringProxy {
  /** The number of requests, if the target is a store. */
  requests = 0;
  /** The bytes in both directions. */
  bytes = 0;
  latencyMs = 0;

  /** Returns a URL or address that reaches the same server through this proxy. */
  async intercept(target: string): Promise<string> {
    const port = Number(loopbackAddress.exec(target)![1]);
    const server = createServer({ noDelay: true }, (client) => {
      const upstream = connect({ port, host: "127.0.0.1", noDelay: true });
      let forwarded: Promise<unknown> | undefined;
      client.on("data", (data) => {
        this.requests += data.toString("latin1").match(requestPattern)?.length ?? 0;
        this.bytes += data.length;
        forwarded = Promise.all([forwarded, this.latencyMs && sleep(this.latencyMs)]).then(() => upstream.write(data));
      });
      upstream.on("data", (data) => {
        this.bytes += data.length;
      });
      client.on("close", () => upstream.destroy());
      pipeline(upstream, client, () => client.destroy());
    });
    await once(server.unref().listen(0, "127.0.0.1"), "listening");
    return target.replace(loopbackAddress, `127.0.0.1:${(server.address() as AddressInfo).port}`);
  }
}
