import { join } from "node:path";
import { findModels } from "../../scripts/install/models.ts";
import { freePort } from "../support/free-port.ts";
import { start } from "../support/process.ts";
import { requireProgram, requireTool } from "../support/tools.ts";

export interface LlamaServer extends AsyncDisposable {
  /** The base URL of the OpenAI-compatible API. */
  readonly url: string;
  /** Returns the progress of the current or latest request. */
  readSlot(): Promise<{ isGenerating: boolean; outputTokens: number }>;
}

interface Slot {
  readonly is_processing: boolean;
  readonly next_token: readonly [{ readonly n_decoded: number }];
}

/** Starts llama.cpp's server with one thread and one slot, which keeps greedy sampling repeatable. */
export async function startLlamaServer(model: "chat" | "embedding", flags: readonly string[]): Promise<LlamaServer> {
  const file = join(requireTool("models", findModels), `${model}.gguf`);
  const port = String(await freePort());
  const { path } = requireProgram("models", "llama-server");
  const args = ["--model", file, "--host", "127.0.0.1", "--port", port, "--threads", "1", "--parallel", "1"];
  const child = await start(path, [...args, ...flags], { env: { MKL_NUM_THREADS: "1" } });
  await child.line(/server is listening/, { timeoutMs: 90_000 });
  const origin = `http://127.0.0.1:${port}`;
  return {
    url: `${origin}/v1`,
    async readSlot() {
      const [slot] = (await (await fetch(`${origin}/slots`)).json()) as [Slot];
      return { isGenerating: slot.is_processing, outputTokens: slot.next_token[0].n_decoded };
    },
    [Symbol.asyncDispose]: () => child[Symbol.asyncDispose](),
  };
}
