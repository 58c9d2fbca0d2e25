/** A saver wrapper for encryption at rest. Without the keys, stored content cannot be read, or moved undetected. */

import { AgentmaticError, type ErrorValue, invalid } from "../../../errors.ts";
import type { Logger } from "../../../ports.ts";
import type { Owner } from "../../../run/owner.ts";
import { termLength } from "../../../run/request/metadata.ts";
import {
  isTerminal,
  type RunOutcome,
  type RunRecord,
  type RunSpec,
  type RunState,
  type RunStatus,
} from "../../../run/run-record.ts";
import { fromBase64, toBase64 } from "../../checkpoint/codec/base64.ts";
import { packValues, unpackValues } from "../../checkpoint/codec/channel-values-blob.ts";
import { decodeValue, encodeValue } from "../../checkpoint/codec/state-codec.ts";
import type { EncodedValues, Saver } from "../../checkpoint/saver.ts";
import type { BlindTerms } from "../transform/blinded-search-index.ts";
import { toHex } from "../transform/byte-utils.ts";
import { type ContentTransform, transformsOf } from "../transform/content-transform-interface.ts";
import { TransformedSaver } from "../transform/transformed-saver.ts";
import {
  answerNamesLocation,
  errorLocation,
  inputLocation,
  outcomeLocation,
  settingsLocation,
  type ValueLocation,
} from "../transform/value-location.ts";
import { openNames, sealedNamesOf, sealNames } from "./answer-names.ts";
import { Cipher } from "./cipher.ts";
import { KeyRing } from "./key-ring.ts";

/** Options for `encrypted`. */
export interface EncryptedOptions {
  /** The keys that encrypt and decrypt the data. */
  readonly keys: KeyRing;
  /** Logs run records and documents that are omitted from a listing because they cannot be decrypted. Default: no logging. */
  readonly logger?: Logger;
}

/**
 * Wraps a saver so that all content is encrypted with AES-256-GCM: state, task writes, interrupts, resume values,
 * inputs, settings, callers, users and error messages. IDs, statuses, counters, times, and the names of graphs, nodes,
 * channels and workers stay readable.
 *
 * Reading unencrypted or moved data fails with `DataLoss`, so start with an empty store, or fill one with
 * `agentmatic store copy`. Every process that uses the store needs the keys.
 *
 * @throws `InvalidArgument` if the saver is already encrypted or compressed. To use both, write
 * `compressed(encrypted(saver, { keys }))`.
 * @example
 * const saver = encrypted(store, { keys: KeyRing.parse(`k1:${base64Key}`) });
 */
export function encrypted(saver: Saver, { keys, logger }: EncryptedOptions): Saver {
  if (!(keys instanceof KeyRing))
    throw invalid("keys", "must be a KeyRing; create one with KeyRing.parse() or new KeyRing()");
  const [outermost] = transformsOf(saver);
  if (outermost === "encrypted") throw invalid("saver", "is already encrypted; apply encrypted() only once");
  if (outermost)
    throw invalid(
      "saver",
      `is ${outermost}, but encryption must be the innermost wrapper: ${outermost}(encrypted(saver, { keys }))`,
    );
  return new TransformedSaver(saver, new Encryption(keys), logger);
}

export class Encryption implements ContentTransform {
  readonly name = "encrypted";
  readonly #ring: KeyRing;
  readonly #cipher: Cipher;
  readonly #hashKeys: Map<string, Promise<CryptoKey>> = new Map();

  constructor(ring: KeyRing) {
    this.#ring = ring;
    this.#cipher = new Cipher(ring);
  }

  get keyIds(): readonly string[] {
    return this.#ring.ids;
  }

  write(bytes: Uint8Array, location: ValueLocation): Promise<Uint8Array> {
    return this.#cipher.seal(bytes, location);
  }

  read(bytes: Uint8Array, location: ValueLocation): Promise<Uint8Array> {
    return this.#cipher.open(bytes, location);
  }

  async writeSpec(spec: RunSpec): Promise<RunSpec> {
    const { parent, terms, trace, submissionHash } = spec;
    const plainFields = Object.fromEntries(
      Object.entries(spec).filter(([name]) => isPlain(name)),
    ) as unknown as RunSpec;
    const [input, settings, inputHash] = await Promise.all([
      this.write(spec.input, inputLocation(spec)),
      this.write(packPrivate(spec), settingsLocation(spec)),
      this.#hash(this.#ring.current, spec),
    ]);
    const traced = trace ? { trace: { traceparent: trace.traceparent } } : {};
    const indexed = terms ? { terms: (await this.#blind(this.#ring.current, terms.split(" "))).join(" ") } : {};
    const linked = parent ? { parent: { threadId: parent.threadId, runId: parent.runId, depth: parent.depth } } : {};
    const hashed = submissionHash
      ? { submissionHash: (await this.#blind(this.#ring.current, [submissionHash]))[0]! }
      : {};
    return { ...plainFields, ...traced, ...indexed, ...linked, ...hashed, input, settings, inputHash };
  }

  async readRecord(record: RunRecord, omitInput?: boolean): Promise<RunRecord> {
    const { spec, isEndSealed } = await this.readSpec(record.spec, omitInput);
    const outcome = await this.readOutcome(spec.runId, record.state, isEndSealed);
    return {
      ...record,
      spec,
      state: { ...record.state, outcome, history: await this.readHistory(spec.runId, record.state) },
    };
  }

  async writeState(runId: string, state: RunState): Promise<RunState> {
    const outcome = state.outcome && (await this.writeOutcome(runId, state.status, state.outcome));
    const seal = async (names: unknown) => toBase64(await this.write(encodeValue(names), answerNamesLocation(runId)));
    return { ...state, outcome, history: await sealNames(state.history, seal) };
  }

  readHistory(runId: string, { history }: RunState): Promise<RunState["history"]> {
    const location = answerNamesLocation(runId);
    return openNames(
      history,
      async (sealed) => decodeValue(await this.read(decodeCiphertext(sealed, location), location)) as never,
    );
  }

  async readSpec(stored: RunSpec, omitInput = false): Promise<{ spec: RunSpec; isEndSealed: boolean }> {
    const { settings: sealed = noBytes, trace, ...plainFields } = stored;
    const [input, packed] = await Promise.all([
      omitInput ? noBytes : this.read(stored.input, inputLocation(stored)),
      this.read(sealed, settingsLocation(stored)),
    ]);
    const {
      inputHash,
      settings,
      key,
      metadata,
      webhook,
      terms = "",
      tracestate,
      baggage,
      deletionMarkers,
      callKey,
      submissionHash,
      end,
      ...otherFields
    } = unpackPrivate(packed);
    const fullTrace = trace && { ...trace, ...(tracestate && { tracestate }), ...(baggage && { baggage }) };
    const spec = {
      ...plainFields,
      input,
      inputHash,
      ...(submissionHash && { submissionHash }),
      ...(deletionMarkers && { deletionMarkers }),
      ...(settings && { settings }),
      // These include the owner.
      ...otherFields,
      ...(key === undefined ? {} : { key }),
      ...(metadata === undefined ? {} : { metadata, terms }),
      ...(terms && { terms }),
      ...(webhook === undefined ? {} : { webhook }),
      ...(stored.parent && callKey !== undefined && { parent: { ...stored.parent, callKey } }),
      ...(fullTrace && { trace: fullTrace }),
    };
    return { spec, isEndSealed: end !== undefined };
  }

  async writeOutcome(runId: string, status: RunStatus, outcome: RunOutcome): Promise<StoredOutcome> {
    const { checkpointId, error } = outcome;
    if (!error)
      return { ...outcome, seal: toBase64(await this.write(noBytes, outcomeLocation(runId, status, checkpointId))) };
    const sealed = await this.write(encodeValue(error, "error"), errorLocation(runId, status, outcome));
    return { ...outcome, error: { code: error.code, message: encryptedErrorPrefix + toBase64(sealed) } };
  }

  async readOutcome(
    runId: string,
    { status, outcome, pause }: RunState,
    isEndSealed: boolean,
  ): Promise<RunOutcome | null> {
    if (outcome?.error) {
      const location = errorLocation(runId, status, outcome);
      const { message } = outcome.error;
      const sealed = decodeCiphertext(
        message.startsWith(encryptedErrorPrefix) ? message.slice(encryptedErrorPrefix.length) : undefined,
        location,
      );
      return { ...outcome, error: decodeValue(await this.read(sealed, location)) as ErrorValue };
    }
    const { seal, ...fields }: StoredOutcome = outcome ?? { checkpointId: null };
    // A reopened run has no outcome, like a queued one.
    const isReopened = status === "interrupted" && pause?.dueMs === 0;
    if (isEndSealed && (outcome || (isTerminal(status) && !isReopened))) {
      const location = outcomeLocation(runId, status, fields.checkpointId);
      await this.read(decodeCiphertext(seal, location), location);
    }
    return outcome && fields;
  }

  /** Uses the key that the stored hash names, which may have been rotated since. */
  async rehashInput(spec: RunSpec, stored: string): Promise<string | undefined> {
    const keyId = stored.slice(0, stored.lastIndexOf(":"));
    return this.#ring.ids.includes(keyId) ? await this.#hash(keyId, spec) : undefined;
  }

  /**
   * Keys the input hash. A plain hash would let an attacker confirm a guessed input, and reveal which runs have equal
   * inputs.
   */
  async #hash(keyId: string, { runId, inputHash }: RunSpec): Promise<string> {
    return `${keyId}:${await this.#sign(keyId, [runId, inputHash])}`;
  }

  readonly blindTerms: BlindTerms = (terms) => {
    const keyIds = new Set([this.#ring.current, ...this.#ring.ids]);
    return Promise.all([...keyIds].map((keyId) => this.#blind(keyId, terms)));
  };

  #blind(keyId: string, terms: readonly string[]): Promise<string[]> {
    return Promise.all(terms.map(async (term) => (await this.#sign(keyId, [term])).slice(0, termLength)));
  }

  async #sign(keyId: string, fields: readonly string[]): Promise<string> {
    let key = this.#hashKeys.get(keyId);
    if (!key) {
      key = this.#ring.derive(keyId, "hash", noBytes);
      this.#hashKeys.set(keyId, key);
    }
    const bytes = new TextEncoder().encode(JSON.stringify(fields));
    return toHex(new Uint8Array(await crypto.subtle.sign("HMAC", await key, bytes)));
  }
}

const noBytes = new Uint8Array(0);
/** A stored error's message is this prefix followed by the encrypted error in base64. */
const encryptedErrorPrefix = "encrypted:";

/** Stores persist an outcome as opaque JSON, so it can carry an extra field. */
interface StoredOutcome extends RunOutcome {
  /** Authenticates the outcome, in base64. An outcome with an error is authenticated by the encrypted error instead. */
  readonly seal?: string;
}

/** Returns the encrypted parts of a record as it is stored. Its input has the same key as its settings. */
export function encryptedValuesOfRun({ spec, state }: RunRecord): Uint8Array[] {
  const { error, seal }: StoredOutcome = state.outcome ?? { checkpointId: null };
  const outcome = error?.message.startsWith(encryptedErrorPrefix)
    ? error.message.slice(encryptedErrorPrefix.length)
    : seal;
  return [
    spec.settings ?? noBytes,
    ...[outcome, sealedNamesOf(state)].map((text) => (text ? fromBase64(text) : noBytes)),
  ];
}

function decodeCiphertext(base64: string | undefined, { title }: ValueLocation): Uint8Array {
  try {
    if (typeof base64 === "string") return fromBase64(base64);
  } catch {
    throw new AgentmaticError("DataLoss", `Cannot decrypt ${title}: the stored data is not valid base64.`);
  }
  throw new AgentmaticError(
    "DataLoss",
    `Cannot read ${title}: it is not encrypted. Every process that writes to this store must use encryption.`,
    { details: { reason: "not-encrypted" } },
  );
}

/** The confidential fields of a run spec, which are encrypted together and stored in its `settings`. */
interface PrivateFields extends Owner, Pick<RunSpec, "deletionMarkers" | "seed" | "submissionHash" | "webhook"> {
  /** The original, unkeyed hash. */
  readonly inputHash: string;
  readonly settings?: Uint8Array;
  readonly key?: string;
  readonly metadata?: string;
  readonly terms?: string;
  readonly tracestate?: string;
  readonly baggage?: string;
  /** From `parent`. It is a plain hash of the child's input, and so would confirm a guess. */
  readonly callKey?: string;
  /**
   * Requires the outcome to have a seal, so that removing the seal is detected. Records that predate seals lack this
   * field.
   */
  readonly end?: "sealed";
}

/** How each field of a spec is stored. Of some private fields, `writeSpec` leaves a part or a keyed hash readable. */
const specFields: Readonly<Record<keyof RunSpec, "plain" | "private">> = {
  runId: "plain",
  threadId: "plain",
  kind: "plain",
  graph: "plain",
  fromCheckpointId: "plain",
  displaces: "plain",
  cleanup: "plain",
  namedReplay: "plain",
  app: "plain",
  preview: "plain",
  originPreview: "plain",
  residency: "plain",
  priority: "plain",
  correlationId: "plain",
  maxSteps: "plain",
  maxAttempts: "plain",
  deadlineMs: "plain",
  streams: "plain",
  places: "plain",
  reportsEnd: "plain",
  createdAtMs: "plain",
  orderInMs: "plain",
  submittedBy: "plain",
  cancellations: "private",
  caller: "private",
  user: "private",
  tenant: "private",
  memoryScope: "private",
  deletionMarkers: "private",
  key: "private",
  metadata: "private",
  webhook: "private",
  input: "private",
  inputHash: "private",
  settings: "private",
  seed: "private",
  submissionHash: "private",
  terms: "private",
  trace: "private",
  parent: "private",
};

/** A field that is not listed, as in the copy of an older store, is encrypted. */
function isPlain(name: string): boolean {
  return specFields[name as keyof RunSpec] === "plain";
}

function packPrivate({ input: _, settings, trace, parent, ...fields }: RunSpec): Uint8Array {
  const texts = {
    ...Object.fromEntries(Object.entries(fields).filter(([name]) => !isPlain(name))),
    tracestate: trace?.tracestate,
    baggage: trace?.baggage,
    callKey: parent?.callKey,
    end: "sealed",
  };
  const packed: Record<string, Uint8Array> = settings ? { settings } : {};
  for (const [name, text] of Object.entries(texts)) if (text !== undefined) packed[name] = encodeValue(text);
  return packValues(packed);
}

function unpackPrivate(packed: Uint8Array): PrivateFields {
  const { settings, ...texts } = unpackValues(packed) as EncodedValues & { readonly settings?: Uint8Array };
  const decoded = Object.entries(texts).map(([name, bytes]) => [name, decodeValue(bytes!)]);
  return { ...(Object.fromEntries(decoded) as PrivateFields), ...(settings && { settings }) };
}
