/** Conformance cases for documents: compare-and-set, retries after a lost response, and listing. */
import { maxDocumentBytes } from "../../../run/store/document-store-interface.ts";
import { equal, rejects } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";
import { freshId } from "../fixtures.ts";

const bytes = (text: string) => new TextEncoder().encode(text);

const compareAndSet: ConformanceCase = {
  description: "updates a document only from its expected version",
  name: "a document changes from the version that its writer has read, and from no other",
  rules: ["P11"],
  async run({ open }) {
    const [a, b] = [await open(), await open()];
    const key = "schedule/nightly";
    equal(await a.getDocument(key), undefined, "a document that was never created");
    await rejects(a.putDocument({ key, version: "v0", expected: "other", value: bytes("0") }), "Conflict");
    equal(await a.getDocument(key), undefined, "a document after a refused change");
    await a.putDocument({ key, version: "v1", expected: null, value: bytes("1") });
    equal(await b.getDocument(key), { key, version: "v1", value: bytes("1") }, "document as another client reads it");
    await rejects(b.putDocument({ key, version: "v2", expected: null, value: bytes("2") }), "Conflict");
    await b.putDocument({ key, version: "v2", expected: "v1", value: Uint8Array.of(0, 255, 128) });
    await rejects(a.putDocument({ key, version: "v3", expected: "v1", value: bytes("3") }), "Conflict");
    equal(
      await a.getDocument(key),
      { key, version: "v2", value: Uint8Array.of(0, 255, 128) },
      "document after competing updates",
    );
    await rejects(a.deleteDocument(key, "v1"), "Conflict");
    await a.deleteDocument(key, "v2");
    await a.deleteDocument(key, "v2");
    equal(await b.getDocument(key), undefined, "a deleted document");
    await b.putDocument({ key, version: "v4", expected: null, value: bytes("4") });
    await rejects(a.deleteDocument(key, "v2"), "Conflict");
    equal((await a.getDocument(key))?.version, "v4", "version of a recreated document");
  },
};

const putIsIdempotent: ConformanceCase = {
  description: "a document write retried with the same version is idempotent",
  name: "a document written again under the same version is the same write",
  rules: ["P7"],
  async run({ open }) {
    const saver = await open();
    const made = { key: "limit/model", version: "v1", expected: null, value: bytes("1") };
    await saver.putDocument(made);
    await saver.putDocument(made);
    const changed = { ...made, version: "v2", expected: "v1" };
    await saver.putDocument(changed);
    await saver.putDocument(changed);
    await rejects(saver.putDocument(made), "Conflict");
    equal((await saver.getDocument(made.key))?.version, "v2", "version");
  },
};

const concurrentUpdatesAreNotLost: ConformanceCase = {
  description: "loses no concurrent updates to a document",
  name: "changes of one document by several clients at once: none is lost",
  rules: ["P11"],
  async run({ open }) {
    const savers = [await open(), await open(), await open()];
    const key = "limit/shared";
    const rounds = 8;
    const count = async (saver: (typeof savers)[number]) => {
      for (let done = 0; done < rounds; ) {
        const found = await saver.getDocument(key);
        const next = Number(found ? new TextDecoder().decode(found.value) : 0) + 1;
        const put = { key, version: freshId("v"), expected: found?.version ?? null, value: bytes(String(next)) };
        const error = await saver.putDocument(put).catch((thrown: unknown) => thrown);
        if (error === undefined) done++;
        else await rejects(Promise.reject(error), "Conflict");
      }
    };
    await Promise.all(savers.map(count));
    const found = await savers[0]!.getDocument(key);
    equal(
      new TextDecoder().decode(found!.value),
      String(rounds * savers.length),
      "counter after concurrent increments",
    );
  },
};

const listsByPrefix: ConformanceCase = {
  description: "lists documents by prefix in key order, with pagination",
  name: "documents are listed by their first word, in the order of their keys, in pages",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const names = ["b", "a/2", "ä", "a", "eu::run-1", "\u{1F600}", "\uFF21"];
    const keys = [...names.map((name) => `webhook/${name}`), "webhooks/x", "schedule/a"];
    for (const key of keys) await saver.putDocument({ key, version: "v", expected: null, value: bytes(key) });
    await saver.putDocument({ key: "webhook/gone", version: "v", expected: null, value: bytes("") });
    await saver.deleteDocument("webhook/gone", "v");
    const sorted = ["a", "a/2", "b", "eu::run-1", "ä", "\uFF21", "\u{1F600}"].map((name) => `webhook/${name}`);
    const all = await saver.listDocuments({ prefix: "webhook/", limit: 100 });
    equal(
      all.map(({ key }) => key),
      sorted,
      "keys",
    );
    equal(
      all.map(({ value }) => new TextDecoder().decode(value)),
      sorted,
      "values",
    );
    const page = await saver.listDocuments({ prefix: "webhook/", after: "webhook/b", limit: 2 });
    equal(
      page.map(({ key }) => key),
      sorted.slice(3, 5),
      "keys of the page after a cursor",
    );
    for (const key of ["item/a/1", "item/b/1", "item/b/2", "item/c/1"])
      await saver.putDocument({ key, version: `v-${key}`, expected: null, value: new Uint8Array([1]) });
    const narrowed = await saver.listDocuments({ prefix: "item/", within: "item/b/", omitValues: true, limit: 100 });
    equal(
      narrowed.filter(({ key }) => key.startsWith("item/b/")).map(({ version }) => version),
      ["v-item/b/1", "v-item/b/2"],
      "versions within a longer prefix",
    );
    equal(await saver.listDocuments({ prefix: "limit/", limit: 1 }), [], "documents with an unused prefix");
  },
};

const validatesKeyAndSize: ConformanceCase = {
  description: "rejects an invalid document key or size and names the field",
  name: "a document's key and size are bounded, with an error that names the field",
  rules: ["port"],
  async run({ open }) {
    const saver = await open();
    const put = { key: "limit/a", version: "v", expected: null, value: new Uint8Array(maxDocumentBytes) };
    await saver.putDocument(put);
    await rejects(saver.putDocument({ ...put, value: new Uint8Array(maxDocumentBytes * 2) }), "InvalidArgument");
    for (const key of ["", "limit", "limit/", "/a", "Limit/a", "limit/\n"]) {
      await rejects(saver.putDocument({ ...put, key }), "InvalidArgument");
      await rejects(saver.getDocument(key), "InvalidArgument");
    }
    await rejects(saver.listDocuments({ prefix: "limit", limit: 1 }), "InvalidArgument");
    await rejects(saver.listDocuments({ prefix: "limit/", limit: 0 }), "InvalidArgument");
  },
};

export const documentCases: readonly ConformanceCase[] = [
  compareAndSet,
  putIsIdempotent,
  concurrentUpdatesAreNotLost,
  listsByPrefix,
  validatesKeyAndSize,
];
