/** TLS and mTLS on the RPC port: client authentication, configuration errors and certificate renewal. */
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { get, Server as HttpServer } from "node:http";
import { request } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect } from "node:tls";
import { afterEach, describe, expect, it, vi } from "vitest";
import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { type ClientTls, checkTls, readPem } from "../../../../adapters/host/auth/tls.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { type ListenOptions, listen } from "../../../../adapters/host/server/rpc-server.ts";
import { type Logger, silentLogger } from "../../../../src/ports.ts";
import { workerRoutes } from "../../../../src/server/rpc/worker/routes.ts";
import { invalidBecause, invalidField } from "../../../support/error-matchers.ts";
import { certificate } from "../../../support/network/tls.ts";
import { sampled } from "../../../support/seed.ts";
import { EchoEndpoint, toJson } from "../echo-worker.ts";
import { cases } from "../worker-protocol-cases.ts";

const { authority, worker, renewed, client, selfSigned } = certificate;
const reloadIntervalMs = 5_000;
const cleanups: (() => Promise<unknown> | unknown)[] = [];

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
  vi.useRealTimers();
});

async function start(tls: ListenOptions["tls"], logger: Logger = silentLogger): Promise<string> {
  const routes = workerRoutes(new EchoEndpoint(), { toJson });
  const listener = await listen({ address: { host: "127.0.0.1", port: 0 }, routes, logger, tls });
  cleanups.push(() => listener.close());
  return formatAddress(listener.address);
}

function dial(address: string, tls?: ClientTls) {
  const remote = createDialer({ transport: "grpc", tls }).dial(address);
  cleanups.push(() => remote.close());
  return remote;
}

describe("mTLS", () => {
  // test/e2e/runtime/protocols.test.ts always runs the other two protocols over mTLS.
  it.each(sampled(["grpc-web", "grpc", "connect"] as const))(
    "passes the worker protocol cases over %s",
    async (transport) => {
      const address = await start({ ...worker, ca: authority });
      const remote = createDialer({ transport, tls: { ...client, ca: authority } }).dial(address);
      cleanups.push(() => remote.close());
      for (const run of Object.values(cases)) await run(remote);
    },
  );

  it("also serves HTTP/1.1", async () => {
    const address = await start({ ...worker, ca: authority });
    const status = await new Promise((resolve, reject) => {
      const options = { ...readPem({ ...client, ca: authority }), agent: false } as const;
      request(`https://${address}/nothing`, options, (response) => resolve(response.resume().statusCode))
        .on("error", reject)
        .end();
    });
    expect(status).toBe(404);
  });

  it.each<[string, ClientTls | undefined]>([
    ["presents no certificate", { ca: authority }],
    ["presents an untrusted certificate", { ca: authority, ...selfSigned }],
    ["uses plaintext", undefined],
  ])("rejects a client that %s", async (_, tls) => {
    const address = await start({ ...worker, ca: authority });
    await expect(dial(address, tls).describe()).rejects.toMatchObject({ code: "Unavailable" });
  });
});

it("the internal loopback port for HTTP/1.1 does not bypass mTLS", async () => {
  const { _getActiveHandles: handles } = process as unknown as { _getActiveHandles(): readonly unknown[] };
  // Another file in this process may still have a server open.
  const earlier = new Set(handles.call(process));
  await start({ ...worker, ca: authority });
  const inner = handles
    .call(process)
    .filter((handle) => handle instanceof HttpServer && handle.listening && !earlier.has(handle));
  expect(inner).toHaveLength(1);
  const { port } = (inner[0] as HttpServer).address() as AddressInfo;
  const responded = new Promise((resolve, reject) => {
    get({ host: "127.0.0.1", port, path: "/nothing" }, (response) => resolve(response.resume().statusCode)).on(
      "error",
      reject,
    );
  });
  await expect(responded).rejects.toMatchObject({ code: "ECONNRESET" });
});

describe("a server's certificate", () => {
  it.each<[string, ClientTls, string]>([
    ["is signed by an untrusted CA", {}, "certificate"],
    ["is issued for another name", { ca: authority, serverName: "elsewhere.internal" }, "elsewhere.internal"],
  ])("is rejected with the reason if it %s", async (_, tls, text) => {
    const address = await start(worker);
    await expect(dial(address, tls).describe()).rejects.toMatchObject({ message: expect.stringContaining(text) });
  });

  it("can be verified against a serverName that differs from the address", async () => {
    const address = await start(worker);
    const description = await dial(address, { ca: authority, serverName: "worker.internal" }).describe();
    expect(description.worker.workerId).toBeTruthy();
  });

  it("is reloaded when its files change, without disrupting clients", async () => {
    vi.useFakeTimers({ toFake: ["setInterval", "clearInterval"] });
    const folder = mkdtempSync(join(tmpdir(), "agentmatic-tls-"));
    cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
    const files = { cert: join(folder, "tls.crt"), key: join(folder, "tls.key") };
    const install = (from: typeof worker) => {
      copyFileSync(from.cert, files.cert);
      copyFileSync(from.key, files.key);
    };
    install(worker);
    const levels: string[] = [];
    const address = await start(files, { log: (level) => void levels.push(level) });
    const remote = dial(address, { ca: authority });
    await remote.describe();
    expect(await subjectAt(address)).toBe("worker");
    install(renewed);
    vi.advanceTimersByTime(reloadIntervalMs);
    expect(await subjectAt(address)).toBe("renewed");
    await remote.describe();
    // A certificate that does not match the key is ignored.
    levels.length = 0;
    copyFileSync(selfSigned.cert, files.cert);
    vi.advanceTimersByTime(reloadIntervalMs);
    expect(levels).toContain("warn");
    expect(await subjectAt(address)).toBe("renewed");
  });

  it("keeps the previous CA if the CA file is emptied", async () => {
    vi.useFakeTimers({ toFake: ["setInterval", "clearInterval"] });
    const folder = mkdtempSync(join(tmpdir(), "agentmatic-tls-"));
    cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
    const ca = join(folder, "ca.crt");
    copyFileSync(authority, ca);
    const logged: unknown[] = [];
    const address = await start(
      { ...worker, ca },
      { log: (_level, _message, fields) => void logged.push(fields?.error) },
    );
    writeFileSync(ca, "");
    vi.advanceTimersByTime(reloadIntervalMs);
    expect(logged).toContainEqual(expect.stringMatching(/^tls\.ca:/));
    await dial(address, { ca: authority, ...client }).describe();
  });
});

it.each<[string, Parameters<typeof checkTls>, Error]>([
  [
    "a certificate without its key",
    [{ cert: worker.cert }, "client"],
    invalidBecause("tls", "incomplete-key-pair", "key"),
  ],
  ["a server without a certificate", [{ ca: authority }, "server"], invalidBecause("tls", "no-certificate")],
  ["a missing file", [{ ca: "/nowhere/ca.crt" }, "client"], invalidField("tls.ca", "/nowhere/ca.crt")],
  ["an empty CA file", [{ ...worker, ca: "/dev/null" }, "server"], invalidField("tls.ca", "PEM")],
  [
    "a corrupt CA certificate",
    [{ ca: "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n" }, "client"],
    invalidField("tls", "asn1"),
  ],
  [
    "a key that does not match the certificate",
    [{ cert: worker.cert, key: client.key }, "server"],
    expect.objectContaining({
      code: "InvalidArgument",
      details: { field: "tls" },
      message: expect.stringMatching(/key.values.mismatch/i),
    }),
  ],
])("rejects %s", (_, args, error) => {
  expect(() => checkTls(...args)).toThrow(error);
});

it("rejects an http:// address if TLS is configured", () => {
  expect(() => dial("http://worker-1:9090", { ca: authority })).toThrow(invalidField("address", "TLS"));
});

function subjectAt(address: string): Promise<string | undefined> {
  return new Promise((resolve, reject) => {
    const [host, port] = address.split(":");
    const socket = connect({ host, port: Number(port), ...readPem({ ca: authority }) }, () => {
      resolve(String(socket.getPeerCertificate().subject.CN));
      socket.destroy();
    });
    socket.on("error", reject);
  });
}
