/** Open calls end when their credentials stop being valid, and the runs behind them continue. */

import { exportJWK, generateKeyPair, SignJWT } from "jose";
import { expect, it, vi } from "vitest";
import {
  type Access,
  ClusterConfig,
  connectRuns,
  jwtAccess,
  parseTokens,
  runsFetch,
  serveRuns,
  tokenAccess,
} from "../../../../adapters/cluster/mod.ts";
import { connectRuns as connectOverFetch } from "../../../../adapters/edge/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { AgentmaticError, Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { authenticate } from "../../../../src/run/auth/principal.ts";
import {
  maxFailedChecks,
  reauthorizeIntervalMs,
  watchRevocation,
} from "../../../../src/run/auth/watch-credential-revocation.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { until } from "../../../support/wait.ts";

const token = (name: string) => `${name}-0123456789abcdef`;
const bearer = (text: string) => new Headers({ authorization: `Bearer ${text}` });

/** Starts a cluster with one run, "r", that stays in its node until `finish` is called. */
async function startCluster(stack: AsyncDisposableStack) {
  const gate = Promise.withResolvers<void>();
  const state = { valid: ["app", "user"], appToken: "app", executions: 0, requests: new Map<Headers, string>() };
  const access: Access = async (headers) => {
    const lines = state.valid.map((name) => `${name} ${token(name)} read,run,work`);
    const grant = await tokenAccess(parseTokens(lines.join("\n")))(headers);
    state.requests.set(headers, grant.subject);
    return grant;
  };
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("hold", async () => {
      state.executions++;
      await gate.promise;
      return { text: "result" };
    })
    .addEdge(START, "hold")
    .compile({ name: "hold" });
  const store = new MemorySaver();
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store, access });
  stack.defer(() => worker.close({ drainMs: 0 }));
  const workers = [formatAddress(worker.address)];
  const config = new ClusterConfig({ topology: "coordinator-worker", workers, token: () => token(state.appToken) });
  stack.defer(() => config.close());
  const coordinator = config.coordinator(store);
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator, access });
  stack.defer(() => server.close());
  stack.defer(gate.resolve);
  await coordinator.runs.submit({ runId: "r", graph: "hold" });
  await until(() => state.executions === 1, { what: "the run to start" });
  const accepted = (name: string, count: number) =>
    until(() => [...state.requests.values()].filter((subject) => subject === name).length >= count, {
      what: `${count} calls by ${name}`,
      timeoutMs: 20_000,
    });
  return { state, access, coordinator, address: formatAddress(server.address), accepted, finish: gate.resolve };
}

it.concurrent("ends every kind of open call after revocation, without cancelling the run", async () => {
  await using stack = new AsyncDisposableStack();
  const { state, access, coordinator, address, accepted, finish } = await startCluster(stack);
  const rpcs = (["grpc", "connect", "grpc-web"] as const).flatMap((transport) => {
    const client = stack.use(connectRuns(address, { transport, token: token("user") }));
    const options = { onDisconnect: "cancel" } as const;
    const calls = [
      client.wait("r", options),
      client.wait("r", { ...options, encoded: true }),
      collect(client.join("r", options)),
    ];
    return calls.map((call) => call.catch(({ code }: AgentmaticError) => code));
  });
  const responses = [fetch, runsFetch(coordinator, { access })].flatMap((handle) =>
    ["events", "result"].map(async (path) => {
      const url = `http://${address}/runs/r/${path}?on_disconnect=cancel`;
      const response = await handle(new Request(url, { headers: bearer(token("user")) }));
      await response.text();
      return response.status;
    }),
  );
  await accepted("user", rpcs.length + responses.length);
  state.valid = ["app"];
  for (const code of await Promise.all(rpcs)) expect(code).toBe("Unauthenticated");
  expect(await Promise.all(responses)).toEqual([200, 503, 200, 503]);
  finish();
  expect((await coordinator.runs.wait("r")).run.status).toBe("succeeded");
});

it.concurrent("disconnects a coordinator whose token is revoked", async () => {
  await using stack = new AsyncDisposableStack();
  const { state, coordinator } = await startCluster(stack);
  state.valid = [];
  const problems = async () => (await coordinator.runs.workers()).problems;
  await expect.poll(problems, { timeout: 20_000 }).toMatchObject([{ error: { code: "Unauthenticated" } }]);
});

it.concurrent.each(["one address", "a list", "one URL for fetch"])(
  "continues a run and its callers across a token rotation, given %s",
  async (form) => {
    await using stack = new AsyncDisposableStack();
    const { state, address, accepted, finish } = await startCluster(stack);
    let userToken = "user";
    const options = { token: () => token(userToken) };
    const client =
      form === "one URL for fetch"
        ? connectOverFetch(`http://${address}`, options)
        : stack.use(connectRuns(form === "a list" ? [address] : address, options));
    const calls = Promise.all([
      client.wait("r"),
      client.wait("r", { encoded: true }),
      collect(client.join("r")).then((frames) => frames.at(-1)),
    ]);
    await accepted("user", 3);
    state.valid = ["new-app", "new-user"];
    state.appToken = "new-app";
    userToken = "new-user";
    await Promise.race([calls, Promise.all([accepted("new-app", 1), accepted("new-user", 3)])]);
    finish();
    for (const result of await calls) expect(result).toMatchObject({ run: { status: "succeeded", attempt: 1 } });
    expect(state.executions).toBe(1);
  },
);

it.each(["run", "read acme", "read * eu"])("rejects an open read when the token changes to %s", async (changed) => {
  let columns = "read";
  const access: Access = (headers) => tokenAccess(parseTokens(`a ${token("a")} ${columns}`))(headers);
  const { reauthorize } = await authenticate(access, bearer(token("a")), ["read"]);
  await reauthorize!();
  columns = changed;
  await expect(reauthorize!()).rejects.toMatchObject({ code: "PermissionDenied" });
});

it("rejects an open call once its JWT has expired", async ({ onTestFinished }) => {
  const { publicKey, privateKey } = await generateKeyPair("ES256");
  const access = jwtAccess({ keys: { keys: [await exportJWK(publicKey)] }, issuer: "i", audience: "a" });
  const jwt = new SignJWT({ iss: "i", aud: "a", scope: "agentmatic:read" }).setProtectedHeader({ alg: "ES256" });
  const { reauthorize } = await authenticate(access, bearer(await jwt.setExpirationTime("5m").sign(privateKey)), [
    "read",
  ]);
  onTestFinished(() => void vi.useRealTimers());
  vi.setSystemTime(Date.now() + 6 * 60_000);
  await expect(reauthorize!()).rejects.toMatchObject({ code: "Unauthenticated" });
});

it("tolerates an identity provider's outage for a limited time", async () => {
  const { timers, advance } = virtualPorts();
  const { signal } = watchRevocation(() => Promise.reject(new AgentmaticError("Unavailable", "down")), timers);
  await advance(reauthorizeIntervalMs * (maxFailedChecks - 1));
  expect(signal.aborted).toBe(false);
  await advance(reauthorizeIntervalMs);
  expect(signal.aborted).toBe(true);
});
