/** OpenAI's Chat Completions on loopback, answering by script: `node model-server.ts PORT`. */
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import process from "node:process";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { randomText, readScript, streamTokens } from "./answer-script.ts";

interface Message {
  readonly role: string;
  readonly content: string | readonly { text: string }[];
}

const server = createServer({ keepAliveTimeout: 120_000 }, (request, response) => void complete(request, response));
server.listen(Number(process.argv[2]), "127.0.0.1", () => console.log("ready"));

async function complete(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { messages } = (await json(request)) as { messages: Message[] };
  const question = messages.findLast(({ role }) => role === "user")!;
  const script = readScript(typeof question.content === "string" ? question.content : question.content[0]!.text);
  const id = crypto.randomUUID();
  const header = { id: `chatcmpl-${id}`, object: "chat.completion.chunk", created: 1, model: "scripted" };
  const write = (fields: object) => response.write(`data: ${JSON.stringify({ ...header, ...fields })}\n\n`);
  const send = (delta: object, reason: string | null = null) =>
    write({ choices: [{ index: 0, delta, finish_reason: reason }] });

  response.setHeader("content-type", "text/event-stream");
  send({ role: "assistant", content: "" });
  if (script.callsTool && question === messages.at(-1)) {
    await sleep(script.intervalMs);
    const call = script.fileLength
      ? {
          name: "write_file",
          arguments: JSON.stringify({ file_path: `/${id}.md`, content: randomText(script.fileLength) }),
        }
      : { name: "weather", arguments: '{"city":"Oslo"}' };
    send({ tool_calls: [{ index: 0, id: `call_${id}`, type: "function", function: call }] });
    send({}, "tool_calls");
  } else {
    for await (const content of streamTokens(script)) send({ content });
    send({}, "stop");
  }
  write({ choices: [], usage: { prompt_tokens: 1, completion_tokens: 1, total_tokens: 2 } });
  response.end("data: [DONE]\n\n");
}
