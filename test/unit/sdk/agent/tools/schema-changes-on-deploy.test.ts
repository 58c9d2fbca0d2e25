/** An approval holds only for the input schema under which it was requested. */
import { jsonSchema, tool as sdkTool } from "ai";
import { expect, test } from "vitest";
import { z } from "zod";
import { Agent, Command, MemorySaver, tool } from "../../../../../src/mod.ts";
import { fingerprintJson } from "../../../../../src/sdk/agent/fingerprint-json.ts";
import type { ToolSet } from "../../../../../src/sdk/agent/tools/read-tool-set.ts";
import { scriptedModel, toolCall } from "../../../../../src/testing/mod.ts";
import { replayable } from "../../../../support/seed.ts";

const thread = { threadId: "t" };
const units = ["cents", "dollars", "yen"];
const answer = (resume: unknown) => new Command({ resume });

function createShop(tools: ToolSet, saver: MemorySaver | undefined): Agent {
  const builder = Agent.builder("shop")
    .llm(scriptedModel([toolCall("pay", { sum: 50 }), "Done"]))
    .tools(tools);
  return (saver ? builder.checkpoint(saver) : builder).build();
}

test("a call runs only under the schema of its latest approval, whatever the order of deploys and answers", () =>
  replayable(async (random) => {
    const pick = <T>(choices: readonly T[]) => choices[Math.floor(random() * choices.length)]!;
    for (let round = 0; round < 40; round++) {
      const [saver, isNested, asksCode] = [new MemorySaver(), pick([false, true]), pick([false, true])];
      const paid: string[] = [];
      const release = (unit: string) => {
        const pay = tool({
          name: "pay",
          description: "Pays",
          input: z.object({ sum: z.number().describe(unit) }),
          approval: true,
          execute: ({ sum }, { interrupt }) => paid.push(`${sum} ${unit} ${asksCode ? interrupt("code?") : "code"}`),
        });
        if (!isNested) return createShop([pay], saver);
        const llm = scriptedModel([toolCall("shop", { task: "Pay" }), "Done"]);
        return Agent.builder("lead")
          .llm(llm)
          .tools([createShop([pay], undefined).asTool()])
          .checkpoint(saver)
          .build();
      };
      let unit = pick(units);
      let result = await release(unit).invoke("Pay", thread);
      const model = { askedUnder: unit, sum: 50, awaits: "approval", hasCode: !asksCode, paid: [] as string[] };
      while (model.awaits !== "nothing") {
        const question = model.awaits === "code" ? "code?" : { type: "approval", input: { sum: model.sum } };
        expect(result.__interrupt__).toMatchObject([{ value: question }]);
        unit = pick([unit, ...units]);
        const action = pick(model.awaits === "code" ? ["code"] : ["replay", "approve", "approve", "edit", "deny"]);
        if (action === "edit") model.sum++;
        const resume = {
          approve: true,
          deny: false,
          code: "code",
          edit: { approved: true, input: { sum: model.sum } },
        }[action];
        result = await release(unit).invoke(action === "replay" ? null : answer(resume), thread);
        if (action === "replay") continue;
        if (action === "code") model.hasCode = true;
        if (action === "deny") model.awaits = "nothing";
        else if (unit !== model.askedUnder) Object.assign(model, { askedUnder: unit, awaits: "approval" });
        else if (!model.hasCode) model.awaits = "code";
        else Object.assign(model, { awaits: "nothing", paid: [`${model.sum} ${unit} code`] });
      }
      expect({ paid, text: result.text }).toEqual({ paid: model.paid, text: "Done" });
    }
  }));

test("an AI SDK tool asks again for a changed schema, but not for reordered keys", async () => {
  const saver = new MemorySaver();
  const release = (schema: object) =>
    createShop(
      { pay: sdkTool({ inputSchema: jsonSchema(schema), needsApproval: true, execute: () => "paid" }) },
      saver,
    );
  await release({ type: "object" }).invoke("Pay", thread);
  const { approvals } = await release({ type: "object", required: ["sum"] }).invoke(answer(true), thread);
  expect(approvals).toMatchObject([{ tool: "pay", input: { sum: 50 } }]);
  expect((await release({ required: ["sum"], type: "object" }).invoke(answer(true), thread)).text).toBe("Done");
});

test("an approved input that the new schema rejects goes back to the model", async () => {
  const saver = new MemorySaver();
  const release = (sum: z.ZodType) =>
    createShop(
      [tool({ name: "pay", description: "Pays", input: z.object({ sum }), approval: true, execute: () => "paid" })],
      saver,
    );
  await release(z.number()).invoke("Pay", thread);
  const { messages } = await release(z.string()).invoke(answer(true), thread);
  expect(messages[2]?.content).toMatchObject([{ output: { type: "error-text" } }]);
});

test("the stored hash of a schema does not change between releases", () => {
  expect(fingerprintJson({ type: "object", properties: { sum: { type: "number" } } })).toBe("dfe4c227f35349d2");
});
