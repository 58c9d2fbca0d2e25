/** The definitions: a parent that splits the corpus, and the child that processes one batch. */
import { workflow } from "agentmatic";
import { mailFiles, readMail } from "./corpus.ts";
import { fingerprint, groupSimilar } from "./min-hash.ts";

interface Report {
  /** The number of emails that each runtime has read. */
  readonly mailsByRuntime: Readonly<Record<string, number>>;
  readonly mailings: readonly { readonly copies: number; readonly subject: string }[];
}

export const fingerprintBatch = workflow("fingerprint-batch", (files: string[]) => ({
  runtime: "Deno" in globalThis ? "Deno" : "Bun" in globalThis ? "Bun" : "Node",
  mails: files.map((file) => ({ file, bands: fingerprint(readMail(file).body) })),
}));

export const findMailings = workflow("find-mailings", async ({ batchSize }: { batchSize: number }, ctx) => {
  const batches = Map.groupBy(mailFiles, (_, index) => Math.floor(index / batchSize)).values();
  // The parent gives up its slot here. If the children take long, it is suspended and continues on any worker.
  const results = await Promise.all([...batches].map((files) => ctx.runChild(fingerprintBatch, files)));

  const mailsByRuntime: Record<string, number> = {};
  for (const { runtime, mails } of results) mailsByRuntime[runtime] = (mailsByRuntime[runtime] ?? 0) + mails.length;
  const mailings = groupSimilar(results.flatMap(({ mails }) => mails)).map((group) => ({
    copies: group.length,
    subject: readMail(group[0]!.file).subject,
  }));
  return { mailsByRuntime, mailings } satisfies Report;
});
