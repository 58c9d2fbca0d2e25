/** Ids, errors and state cannot send commands to an operator's terminal. */
import { expect, it } from "vitest";
import { ClusterConfig, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { formatLogLine } from "../../../../adapters/host/logging/format-log-line.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { formatTable } from "../../../../bin/commands/output.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { createCli } from "../../../e2e/cluster/support/cli.ts";

const controls = [..."\u001b\r\b\u007f\u009b\u061c\u200f\u2028\u202e\u2066"];
const readable = "Grüße שלום 👩‍💻";
const text = `${controls.join("")}${readable}`;

function expectEscaped(output: string): void {
  expect(controls.filter((char) => output.includes(char))).toEqual([]);
  expect(output).toContain("\\u202e");
}

it.each(["text", "json"] as const)("escapes %s logs and keeps ordinary Unicode", (format) => {
  const line = formatLogLine(format, "warn", text, { [text]: text, nested: { text } });
  expectEscaped(line);
  expect(line).toContain(readable);
});

it("keeps a table cell on its row", () => {
  expect(formatTable(["A", "B"], [["x\ny", "z"]])).toBe("A     B\nx\\ny  z");
});

it("escapes the CLI's output and errors, and keeps the value of its JSON", async () => {
  await using stack = new AsyncDisposableStack();
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("fail", (state) => Promise.reject(new Error(state.text)))
    .addEdge(START, "fail")
    .compile({ name: "g" });
  const store = new MemorySaver();
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store });
  stack.defer(() => worker.close({ drainMs: 0 }));
  const config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  stack.defer(() => config.close());
  const coordinator = config.coordinator(store);
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
  stack.defer(() => server.close());
  const id = "id\u009b\u202e";
  await coordinator.runs.submit({ graph: "g", runId: id, input: { text } });
  await coordinator.runs.wait(id);

  const cli = createCli(server.address);
  const outputs = await Promise.all([
    cli("--json", "threads", "show", id),
    cli("runs", "watch", id),
    cli("runs", "show", `missing-${id}`),
  ]);
  for (const { output } of outputs) expectEscaped(output);
  expect(JSON.parse(outputs[0].output)).toMatchObject({ threadId: id, values: { text } });
});
