/** A minimal etcd v3 client with the operations that run ownership needs. */
import type { MessageInitShape } from "@bufbuild/protobuf";
import { createClient, type Transport } from "@connectrpc/connect";
import { AgentmaticError } from "../../errors.ts";
import { fromConnectError } from "./conversion/errors.ts";
import {
  Auth,
  Compare_CompareResult as CompareResult,
  type CompareSchema,
  Compare_CompareTarget as CompareTarget,
  type Event,
  Event_EventType as EventType,
  KV,
  Lease,
  type RequestOpSchema,
  type ResponseOp,
  Watch,
} from "./gen/etcd/rpc_pb.ts";
import { unaryCall } from "./unary-call.ts";

export interface EtcdEntry {
  readonly key: string;
  readonly value: string;
  /** The revision at which the key was last modified. Always positive. */
  readonly revision: number;
  /** The lease whose expiry deletes the key, or 0 for none. */
  readonly lease: bigint;
}

export interface EtcdChange {
  readonly key: string;
  /** The change applies only if the key was last modified at this revision. 0 requires that the key does not exist. */
  readonly revision: number;
  /** Null deletes the key, undefined leaves it as it is. */
  readonly value: string | null | undefined;
  readonly lease?: bigint;
}

/** Whether a conditional write was applied and, if not, the key's current entry. */
export type EtcdChangeResult =
  | { readonly applied: true }
  | { readonly applied: false; readonly found: EtcdEntry | undefined };

export interface Transaction {
  /** The store's revision after the transaction. */
  readonly revision: number;
  /** One result per change, in order. Undefined if the guard failed. */
  readonly changes: readonly EtcdChangeResult[] | undefined;
}

export interface Range {
  /** The range includes `from` and excludes `to`. */
  readonly from: string;
  readonly to: string;
  readonly limit?: number;
}

/** A key was written or, if `value` is undefined, deleted. */
export interface WatchEvent {
  readonly revision: number;
  readonly key: string;
  readonly value: string | undefined;
}

/**
 * Calls throw `AgentmaticError`. After `Unavailable`, `Cancelled` or `DeadlineExceeded`, a call may have taken effect.
 */
export interface EtcdClient {
  /** Applies independent conditional writes in one revision, provided that the guard key has the expected value. */
  transact(changes: readonly EtcdChange[], guard: Guard | undefined, signal: AbortSignal): Promise<Transaction>;
  /** Reads all ranges at a single revision. */
  read(ranges: readonly Range[], signal: AbortSignal): Promise<{ revision: number; ranges: readonly EtcdEntry[][] }>;
  /** Streams changes from `revision` on. Yields "forgotten" if that revision has been compacted. */
  watch(range: Range, revision: number, signal: AbortSignal): AsyncIterable<readonly WatchEvent[] | "forgotten">;
  grant(ttlSeconds: number, signal: AbortSignal): Promise<{ lease: bigint; ttlSeconds: number }>;
  /** Renews the lease. Returns false if it has expired. */
  keepAlive(lease: bigint, signal: AbortSignal): Promise<boolean>;
  revoke(lease: bigint, signal: AbortSignal): Promise<void>;
  /** Returns the value to send in the `token` header. */
  authenticate(user: string, password: string, signal: AbortSignal): Promise<string>;
}

export interface Guard {
  readonly key: string;
  readonly value: string;
}

type RequestInit = MessageInitShape<typeof RequestOpSchema>;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export function etcdClient(transport: Transport): EtcdClient {
  const keys = createClient(KV, transport);
  const leases = createClient(Lease, transport);
  const watches = createClient(Watch, transport);
  const users = createClient(Auth, transport);
  return {
    transact: (changes, guard, signal) =>
      unaryCall(signal, async () => {
        const compare = guard ? [guardToWire(guard)] : [];
        const response = await keys.txn({ compare, success: changes.map(changeToWire) }, { signal });
        const revision = Number(response.header?.revision ?? 0n);
        return { revision, changes: response.succeeded ? response.responses.map(changeFromWire) : undefined };
      }),
    read: (ranges, signal) =>
      unaryCall(signal, async () => {
        const response = await keys.txn({ success: ranges.map(rangeToWire) }, { signal });
        return { revision: Number(response.header?.revision ?? 0n), ranges: response.responses.map(entriesOf) };
      }),
    async *watch({ from, to }, revision, signal) {
      const stopped = new AbortController();
      const combined = AbortSignal.any([signal, stopped.signal]);
      const create = { key: bytes(from), rangeEnd: bytes(to), startRevision: BigInt(revision) };
      try {
        const responses = watches.watch(
          sendAndKeepOpen({ requestUnion: { case: "createRequest", value: create } }, combined),
          {
            signal: combined,
          },
        );
        for await (const { canceled, compactRevision, cancelReason, events } of responses) {
          if (compactRevision > 0n) yield "forgotten";
          if (canceled) throw new AgentmaticError("Unavailable", `etcd cancelled the watch: ${cancelReason}`);
          if (events.length > 0) yield events.map(eventFromWire);
        }
      } catch (thrown) {
        throw fromConnectError(thrown, signal);
      } finally {
        stopped.abort();
      }
    },
    grant: (ttlSeconds, signal) =>
      unaryCall(signal, async () => {
        const { ID, TTL } = await leases.leaseGrant({ TTL: BigInt(ttlSeconds) }, { signal });
        return { lease: ID, ttlSeconds: Number(TTL) };
      }),
    keepAlive: (lease, signal) =>
      unaryCall(signal, async () => {
        // Each renewal uses its own stream, so the next one can go to another server.
        for await (const { TTL } of leases.leaseKeepAlive(once({ ID: lease }), { signal })) return TTL > 0n;
        throw new AgentmaticError("Unavailable", "etcd closed the stream without confirming the lease renewal.");
      }),
    revoke: (lease, signal) =>
      unaryCall(signal, async () => {
        await leases.leaseRevoke({ ID: lease }, { signal });
      }),
    authenticate: (name, password, signal) =>
      unaryCall(signal, async () => (await users.authenticate({ name, password }, { signal })).token),
  };
}

async function* once<Message>(message: Message): AsyncGenerator<Message> {
  yield message;
}

/** Keeps the request stream open, because closing it would end the watch. */
async function* sendAndKeepOpen<Message>(message: Message, signal: AbortSignal): AsyncGenerator<Message> {
  yield message;
  if (signal.aborted) return;
  await new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
}

const whereValue = { result: CompareResult.EQUAL, target: CompareTarget.VALUE } as const;
const whereRevision = { result: CompareResult.EQUAL, target: CompareTarget.MOD } as const;

function guardToWire({ key, value }: Guard): MessageInitShape<typeof CompareSchema> {
  return { ...whereValue, key: bytes(key), targetUnion: { case: "value", value: bytes(value) } };
}

/** Builds a nested transaction that writes the key if its revision matches, and reads it otherwise. */
function changeToWire({ key, revision, value, lease = 0n }: EtcdChange): RequestInit {
  const name = bytes(key);
  const expected = { case: "modRevision", value: BigInt(revision) } as const;
  const success: RequestInit[] = [];
  if (value === null) success.push({ request: { case: "requestDeleteRange", value: { key: name } } });
  else if (value !== undefined) {
    success.push({ request: { case: "requestPut", value: { key: name, value: bytes(value), lease } } });
  }
  const failure: RequestInit[] = [{ request: { case: "requestRange", value: { key: name } } }];
  const compare = [{ ...whereRevision, key: name, targetUnion: expected }];
  return { request: { case: "requestTxn", value: { compare, success, failure } } };
}

function changeFromWire({ response }: ResponseOp): EtcdChangeResult {
  if (response.case !== "responseTxn") throw unexpectedResponseError();
  const { succeeded, responses } = response.value;
  if (succeeded) return { applied: true };
  return { applied: false, found: responses.flatMap(entriesOf)[0] };
}

function rangeToWire({ from, to, limit = 0 }: Range): RequestInit {
  const value = { key: bytes(from), rangeEnd: bytes(to), limit: BigInt(limit) };
  return { request: { case: "requestRange", value } };
}

function entriesOf({ response }: ResponseOp): EtcdEntry[] {
  if (response.case !== "responseRange") throw unexpectedResponseError();
  return response.value.kvs.map(({ key, value, modRevision, lease }) => {
    return { key: decoder.decode(key), value: decoder.decode(value), revision: Number(modRevision), lease };
  });
}

function eventFromWire({ type, kv }: Event): WatchEvent {
  if (!kv) throw unexpectedResponseError();
  const value = type === EventType.DELETE ? undefined : decoder.decode(kv.value);
  return { revision: Number(kv.modRevision), key: decoder.decode(kv.key), value };
}

function bytes(text: string): Uint8Array<ArrayBuffer> {
  return encoder.encode(text);
}

function unexpectedResponseError(): AgentmaticError {
  return new AgentmaticError(
    "Unsupported",
    "Unexpected response from etcd. Check that the server is etcd 3.4 or later.",
  );
}
