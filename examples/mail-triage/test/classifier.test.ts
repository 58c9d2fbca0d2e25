import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe, expect, it } from "vitest";
import { isLong } from "../../../test/support/seed.ts";
import { isTraining, openCorpus } from "../corpus.ts";
import { classify, loadModel, saveModel, Trainer } from "../nodes/classifier.ts";
import { parseMail } from "../nodes/parse.ts";
import { mailWith } from "./mails.ts";

const folder = mkdtempSync(join(tmpdir(), "mail-triage-"));
afterAll(() => rmSync(folder, { recursive: true }));

function trainSmallModel() {
  const trainer = new Trainer();
  for (const word of ["viagra", "casino", "winner"])
    trainer.add(mailWith({ text: `cheap ${word} click here` }), "spam");
  for (const word of ["patch", "kernel", "meeting"])
    trainer.add(mailWith({ text: `the ${word} you asked for` }), "ham");
  return trainer.finish();
}

describe("classifier", () => {
  it("learns from words", () => {
    expect(classify(trainSmallModel(), mailWith({ text: "cheap casino" }))).toMatchObject({ label: "spam" });
    expect(classify(trainSmallModel(), mailWith({ text: "the kernel patch" }))).toMatchObject({ label: "ham" });
  });

  it("ignores unseen words", () => {
    const model = trainSmallModel();
    const unseen = classify(model, mailWith({ text: "zebra" })).score;
    expect(classify(model, mailWith({ text: "zebra giraffe okapi" })).score).toBe(unseen);
  });

  it("does not look at the sender", () => {
    const model = trainSmallModel();
    const withSender = classify(model, mailWith({ from: { name: "x", address: "x@spam.example" }, text: "casino" }));
    expect(classify(model, mailWith({ text: "casino" }))).toEqual(withSender);
  });

  it("needs both classes", () => {
    const trainer = new Trainer();
    trainer.add(mailWith(), "ham");
    expect(() => trainer.finish()).toThrow(/1 ham.*0 spam/);
  });

  it("round-trips through a file, and rejects other files", () => {
    const path = join(folder, "model");
    saveModel(trainSmallModel(), path);
    expect(loadModel(path)).toEqual(trainSmallModel());
    writeFileSync(join(folder, "other"), "no model");
    expect(() => loadModel(join(folder, "other"))).toThrow(join(folder, "other"));
  });

  it("is over 95% accurate on held-out emails", async () => {
    const stride = isLong ? 1 : 4;
    const corpus = openCorpus();
    const trainer = new Trainer();
    for (let i = 0; i < corpus.size; i += 2 * stride) {
      expect(isTraining(i)).toBe(true);
      trainer.add(await parseMail(corpus.read(i)), corpus.entry(i).label);
    }
    const model = trainer.finish();
    let correct = 0;
    let total = 0;
    for (let i = 1; i < corpus.size; i += 6 * stride) {
      correct += Number(classify(model, await parseMail(corpus.read(i))).label === corpus.entry(i).label);
      total++;
    }
    expect(correct / total).toBeGreaterThan(0.95);
  });
});
