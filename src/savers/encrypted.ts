/** Encryption at rest, around any saver: who has the store without the keys can neither read nor move what is in it. */
import { fromBase64, toBase64 } from "../checkpoint/codec/base64.ts";
import { decodeValue, encodeValue } from "../checkpoint/codec.ts";
import { packValues, unpackValues } from "../checkpoint/pack.ts";
import type { EncodedValues, Saver } from "../checkpoint/saver.ts";
import { AgentmaticError, type ErrorValue, invalid } from "../errors.ts";
import type { Logger } from "../ports.ts";
import {
  isTerminal,
  type RunOutcome,
  type RunRecord,
  type RunSpec,
  type RunState,
  type RunStatus,
} from "../run/record.ts";
import { toHex } from "./bytes.ts";
import { Cipher } from "./cipher.ts";
import { KeyRing } from "./keys.ts";
import { endPlace, errorPlace, inputPlace, type Place, settingsPlace } from "./place.ts";
import { type Transform, transformsOf } from "./transform.ts";
import { TransformedSaver } from "./transformed.ts";

export interface EncryptedOptions {
  readonly keys: KeyRing;
  /** Hears of run records that were left out of a list, because they do not open. */
  readonly logger?: Logger;
}

/**
 * The saver with all content encrypted by AES-256-GCM before it is handed on: state, task writes, questions and
 * answers, inputs, settings, callers, error texts. Ids, names (of graphs, nodes, channels, workers), statuses, counters and
 * times stay readable. What is not encrypted, or stands elsewhere than it was written, is `DataLoss` from now on: wrap
 * a store that is empty, and copy into it what there is. Every process that uses the store needs the keys.
 *
 * Throws `InvalidArgument` around a saver that encrypts or compresses already: compress first, as in
 * `compressed(encrypted(saver, { keys }))`.
 */
export function encrypted(saver: Saver, { keys, logger }: EncryptedOptions): Saver {
  if (!(keys instanceof KeyRing)) throw invalid("keys", "must be a KeyRing");
  const [outermost] = transformsOf(saver);
  if (outermost === "encrypted") throw invalid("saver", "is encrypted already");
  if (outermost) throw invalid("saver", `is ${outermost}: what is encrypted must come below that, next to the store`);
  return new TransformedSaver(saver, new Encryption(keys), logger);
}

class Encryption implements Transform {
  readonly name = "encrypted";
  readonly #ring: KeyRing;
  readonly #cipher: Cipher;
  readonly #hashKeys: Map<string, Promise<CryptoKey>> = new Map();

  constructor(ring: KeyRing) {
    this.#ring = ring;
    this.#cipher = new Cipher(ring);
  }

  write(bytes: Uint8Array, place: Place): Promise<Uint8Array> {
    return this.#cipher.seal(bytes, place);
  }

  read(bytes: Uint8Array, place: Place): Promise<Uint8Array> {
    return this.#cipher.open(bytes, place);
  }

  async writeSpec(spec: RunSpec): Promise<RunSpec> {
    const { caller: _caller, key: _key, trace, ...open } = spec;
    const [input, settings, inputHash] = await Promise.all([
      this.write(spec.input, inputPlace(spec)),
      this.write(packPrivate(spec), settingsPlace(spec)),
      this.#hash(this.#ring.current, spec),
    ]);
    const traced = trace ? { trace: { traceparent: trace.traceparent } } : {};
    return { ...open, ...traced, input, settings, inputHash };
  }

  async readRecord(record: RunRecord): Promise<RunRecord> {
    const { spec, isEndSealed } = await this.#readSpec(record.spec);
    const outcome = await this.#readOutcome(spec.runId, record.state, isEndSealed);
    return { ...record, spec, state: { ...record.state, outcome } };
  }

  async #readSpec(stored: RunSpec): Promise<{ spec: RunSpec; isEndSealed: boolean }> {
    const { settings: sealed = noBytes, trace, ...open } = stored;
    const [input, packed] = await Promise.all([
      this.read(stored.input, inputPlace(stored)),
      this.read(sealed, settingsPlace(stored)),
    ]);
    const { inputHash, settings, caller, key, tracestate, baggage, end } = unpackPrivate(packed);
    const whole = trace && { ...trace, ...(tracestate && { tracestate }), ...(baggage && { baggage }) };
    const spec = {
      ...open,
      input,
      inputHash,
      ...(settings && { settings }),
      ...(caller === undefined ? {} : { caller }),
      ...(key === undefined ? {} : { key }),
      ...(whole && { trace: whole }),
    };
    return { spec, isEndSealed: end !== undefined };
  }

  async writeOutcome(runId: string, status: RunStatus, outcome: RunOutcome): Promise<StoredOutcome> {
    const { checkpointId, error } = outcome;
    if (!error)
      return { checkpointId, seal: toBase64(await this.write(noBytes, endPlace(runId, status, checkpointId))) };
    const sealed = await this.write(encodeValue(error, "error"), errorPlace(runId, status, outcome));
    return { ...outcome, error: { code: error.code, message: errorMark + toBase64(sealed) } };
  }

  async #readOutcome(runId: string, { status, outcome }: RunState, isEndSealed: boolean): Promise<RunOutcome | null> {
    if (outcome?.error) {
      const place = errorPlace(runId, status, outcome);
      const { message } = outcome.error;
      const sealed = sealedIn(message.startsWith(errorMark) ? message.slice(errorMark.length) : undefined, place);
      return { ...outcome, error: decodeValue(await this.read(sealed, place)) as ErrorValue };
    }
    const { checkpointId, seal }: StoredOutcome = outcome ?? { checkpointId: null };
    if (isEndSealed && (outcome || isTerminal(status))) {
      const place = endPlace(runId, status, checkpointId);
      await this.read(sealedIn(seal, place), place);
    }
    return outcome && { checkpointId };
  }

  /** By the key that the stored hash names, which may be an older one. */
  async hashLike(spec: RunSpec, stored: string): Promise<string | undefined> {
    const keyId = stored.slice(0, stored.lastIndexOf(":"));
    return this.#ring.ids.includes(keyId) ? await this.#hash(keyId, spec) : undefined;
  }

  /**
   * A plain hash would tell whoever guesses a short input that he guessed right; that of two runs with the same input
   * would be the same.
   */
  async #hash(keyId: string, { runId, inputHash }: RunSpec): Promise<string> {
    let key = this.#hashKeys.get(keyId);
    if (!key) {
      key = this.#ring.derive(keyId, "hash", noBytes);
      this.#hashKeys.set(keyId, key);
    }
    const bytes = new TextEncoder().encode(JSON.stringify([runId, inputHash]));
    return `${keyId}:${toHex(new Uint8Array(await crypto.subtle.sign("HMAC", await key, bytes)))}`;
  }
}

const noBytes = new Uint8Array(0);
/** Before the sealed error in base64, where an error's message was. */
const errorMark = "encrypted:";

/** Stores keep an outcome as JSON, whatever it has. */
interface StoredOutcome extends RunOutcome {
  /** In base64. An error stands for its outcome itself. */
  readonly seal?: string;
}

function sealedIn(base64: string | undefined, { title }: Place): Uint8Array {
  try {
    if (typeof base64 === "string") return fromBase64(base64);
  } catch {
    throw new AgentmaticError("DataLoss", `${title} is damaged`);
  }
  throw new AgentmaticError("DataLoss", `${title} is not encrypted, and must be`);
}

/** What of a spec is for nobody to read but has no bytes of its own, together with what has. */
interface Private {
  /** The hash as it was before it was keyed. */
  readonly inputHash: string;
  readonly settings?: Uint8Array;
  readonly caller?: string;
  readonly key?: string;
  readonly tracestate?: string;
  readonly baggage?: string;
  /** Records from before ends had seals are without it. It stands here so that nobody can take a seal away. */
  readonly end?: "sealed";
}

function packPrivate({ inputHash, settings, caller, key, trace }: RunSpec): Uint8Array {
  const texts = { inputHash, caller, key, tracestate: trace?.tracestate, baggage: trace?.baggage, end: "sealed" };
  const packed: Record<string, Uint8Array> = settings ? { settings } : {};
  for (const [name, text] of Object.entries(texts)) if (text !== undefined) packed[name] = encodeValue(text);
  return packValues(packed);
}

function unpackPrivate(packed: Uint8Array): Private {
  const { settings, ...texts } = unpackValues(packed) as EncodedValues & { readonly settings?: Uint8Array };
  const decoded = Object.entries(texts).map(([name, bytes]) => [name, decodeValue(bytes!)]);
  return { ...(Object.fromEntries(decoded) as Private), ...(settings && { settings }) };
}
