import { setImmediate } from "node:timers/promises";
import { type Corpus, isTraining } from "./corpus.ts";
import { classify, type Model, Trainer } from "./nodes/classifier.ts";
import { type ParsedMail, parseMail } from "./nodes/parse.ts";

/** Trains on the whole training set, regardless of `--mails`. Takes a few seconds. */
export async function trainModel(corpus: Corpus): Promise<Model> {
  const trainer = new Trainer();
  for (let index = 0; index < corpus.size; index++) {
    if (isTraining(index)) trainer.add(await readMail(corpus, index), corpus.entry(index).label);
  }
  return trainer.finish();
}

/** Counts the emails that will get a reply, which is the number of model calls with `--llm`. */
export async function countAnswered(corpus: Corpus, model: Model, mails: readonly number[]): Promise<number> {
  let answered = 0;
  for (const index of mails) {
    if (classify(model, await readMail(corpus, index)).label === "ham") answered++;
  }
  return answered;
}

/** Yields first, because the workers start meanwhile and would time out if parsing blocked the event loop. */
async function readMail(corpus: Corpus, index: number): Promise<ParsedMail> {
  await setImmediate();
  return await parseMail(corpus.read(index));
}
