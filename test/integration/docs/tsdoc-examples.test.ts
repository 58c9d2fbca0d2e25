/** The examples that an editor shows on hover. */
import { expect, it } from "vitest";
import { listExamples, readExamples, toSnippet } from "./extract-examples.ts";
import { SnippetRunner } from "./snippet-runner.ts";

const examples = listExamples();

it("TSDoc examples compile against the built package", { timeout: 240_000 }, async () => {
  const [broken] = readExamples("broken.ts", '/**\n * @example\n * workflow("a", () => 1).sumbit();\n */');
  const snippets = [broken!, ...examples].map(toSnippet);
  using runner = new SnippetRunner(snippets);
  const diagnosticsOf = await runner.check();
  // The generated header also imports words that an example only declares or quotes.
  const errors = snippets.flatMap(diagnosticsOf).filter((text) => !/error TS(6133|6192|6196|6198):/.test(text));
  expect(errors).toEqual([expect.stringMatching(/^broken\.ts:3: .*sumbit/)]);
});

it("TSDoc examples that define a graph give it named replay, and list it in an app", () => {
  const hasReplayOption =
    /\.compile\(|\.build\(\)|\b(entrypoint|durable|create(ReactAgent|RetrievalAgent|Supervisor))\(/;
  const isAlwaysNamed = /\b(workflow|durableTurn)\(/;
  // LangGraph.js replays its own graphs, and the adapters for its checkpointers are for programs without an app.
  const definitions = examples.filter(
    ({ file, code }) =>
      !file.startsWith("adapters/langgraph/") && (hasReplayOption.test(code) || isAlwaysNamed.test(code)),
  );
  const outdated = definitions.filter(
    ({ code }) => !code.includes("createApp(") || (hasReplayOption.test(code) && !code.includes('"named"')),
  );
  expect(definitions.length).toBeGreaterThan(10);
  expect(outdated.map(({ file, line }) => `${file}:${line}`)).toEqual([]);
});
