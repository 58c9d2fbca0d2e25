/** The agent that the workers of durable-agent.test.ts serve. The first worker kills itself in the second model call. */
import { appendFileSync } from "node:fs";
import process from "node:process";
import { ToolLoopAgent, tool } from "ai";
import { z } from "zod";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { call, mockModel, say } from "../../../integration/ai-sdk/durable/mock-model.ts";

const log = (line: string) => appendFileSync(process.env.EFFECT_LOG!, `${line}\n`);

export const plain = new ToolLoopAgent({
  model: mockModel((turn) => {
    log(`model ${turn}`);
    if (turn === 1 && process.env.DIES) process.kill(process.pid, "SIGKILL");
    return turn === 0 ? [say("One moment. "), call("a", "refund")] : [say("It is done.")];
  }),
  tools: {
    refund: tool({
      inputSchema: z.object({}),
      async *execute() {
        yield log("refund");
        yield "paid";
      },
    }),
  },
  onStepEnd: ({ stepNumber }) => log(`step ${stepNumber}`),
});

export const support = durable(plain, { name: "support" });
