import { readFileSync, renameSync, writeFileSync } from "node:fs";
import type { Label } from "../corpus.ts";
import type { ParsedMail } from "./parse.ts";

/**
 * Multinomial naive Bayes with Boolean attributes over hashed words, the best variant in Metsis, Androutsopoulos and
 * Paliouras, "Spam filtering with naive Bayes" (2006). A model has a bias and one log-odds weight per hash bucket.
 */
export interface Model {
  readonly bias: number;
  readonly weights: Float32Array;
}

export interface Verdict {
  readonly label: Label;
  /** The log odds that the email is spam. */
  readonly score: number;
  /** The label's probability, from 0.5 to 1. It is scaled by length, because naive Bayes alone is overconfident. */
  readonly confidence: number;
}

const BUCKETS = 2 ** 18;
const SMOOTHING = 0.1;
const MAX_WORDS = 600;
const MAGIC = 0x41474d31;

/** Counts features and builds the model. Add only emails from the training set. */
export class Trainer {
  readonly #counts = { ham: new Uint32Array(BUCKETS), spam: new Uint32Array(BUCKETS) };
  readonly #mails = { ham: 0, spam: 0 };

  add(mail: ParsedMail, label: Label): void {
    this.#mails[label]++;
    for (const bucket of buckets(mail)) this.#counts[label][bucket]!++;
  }

  /** @throws Error if a class has no examples, because the model would then always predict the other class. */
  finish(): Model {
    const { ham, spam } = this.#mails;
    if (ham === 0 || spam === 0) throw new Error(`training needs both classes, got ${ham} ham and ${spam} spam`);
    const total = { ham: sum(this.#counts.ham), spam: sum(this.#counts.spam) };
    const weights = new Float32Array(BUCKETS);
    for (let i = 0; i < BUCKETS; i++) {
      const inSpam = (this.#counts.spam[i]! + SMOOTHING) / (total.spam + SMOOTHING * BUCKETS);
      const inHam = (this.#counts.ham[i]! + SMOOTHING) / (total.ham + SMOOTHING * BUCKETS);
      // Unseen buckets keep a weight of 0. Smoothing would otherwise bias them toward one class.
      if (this.#counts.spam[i]! + this.#counts.ham[i]! > 0) weights[i] = Math.log(inSpam / inHam);
    }
    return { bias: Math.fround(Math.log(spam / ham)), weights };
  }
}

export function classify(model: Model, mail: ParsedMail): Verdict {
  let score = model.bias;
  const seen = buckets(mail);
  for (const bucket of seen) score += model.weights[bucket]!;
  const evidence = Math.abs(score) / Math.sqrt(seen.size + 1);
  return {
    label: score > 0 ? "spam" : "ham",
    score: Math.round(score * 1000) / 1000,
    confidence: Math.round(1000 / (1 + Math.exp(-evidence))) / 1000,
  };
}

/** Writes a temporary file and renames it, so that a worker never reads a partial model. */
export function saveModel(model: Model, path: string): void {
  const bytes = new Uint8Array(8 + model.weights.byteLength);
  const view = new DataView(bytes.buffer);
  view.setUint32(0, MAGIC);
  view.setFloat32(4, model.bias);
  bytes.set(new Uint8Array(model.weights.buffer, model.weights.byteOffset, model.weights.byteLength), 8);
  writeFileSync(`${path}.part`, bytes);
  renameSync(`${path}.part`, path);
}

/** @throws Error when the file is not a model of this size and format. */
export function loadModel(path: string): Model {
  const bytes = readFileSync(path);
  if (bytes.byteLength !== 8 + BUCKETS * 4 || bytes.readUInt32BE(0) !== MAGIC)
    throw new Error(`${path} is not a model`);
  const weights = new Float32Array(BUCKETS);
  new Uint8Array(weights.buffer).set(bytes.subarray(8));
  return { bias: bytes.readFloatBE(4), weights };
}

/**
 * Returns the hash buckets of an email's words, word pairs and structure. Addresses, dates and delivery headers are
 * excluded, because they reveal the source mailbox and would inflate the accuracy.
 */
function buckets(mail: ParsedMail): Set<number> {
  const found = new Set<number>();
  const add = (kind: string, word: string) => found.add(hash(`${kind}:${word}`));
  for (const word of words(mail.subject)) add("subject", word);
  let before = "";
  for (const word of words(mail.text)) {
    add("word", word);
    if (before !== "") add("pair", `${before} ${word}`);
    before = word;
  }
  for (const link of mail.links) add("host", host(link));
  add("shape", mail.htmlOnly ? "html only" : mail.links.length > 0 ? "html too" : "plain");
  add("shape", `links ${Math.min(5, mail.links.length)}`);
  for (const defect of mail.defects) add("defect", defect);
  for (const attached of mail.attachments) add("attached", attached.type);
  return found;
}

function words(text: string): string[] {
  return (text.toLowerCase().match(/[\p{L}][\p{L}\p{N}'-]{1,23}|[$€£!]+|\d{1,6}%?/gu) ?? []).slice(0, MAX_WORDS);
}

function host(link: string): string {
  return /^(?:https?:\/\/|mailto:[^@]*@)([^/:?#]+)/i.exec(link)?.[1]?.toLowerCase() ?? "";
}

/** FNV-1a, 32 bits, folded to the number of buckets. */
function hash(text: string): number {
  let value = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) value = Math.imul(value ^ text.charCodeAt(i), 0x01000193);
  return ((value >>> 18) ^ value) & (BUCKETS - 1);
}

function sum(counts: Uint32Array): number {
  return counts.reduce((total, count) => total + count, 0);
}
