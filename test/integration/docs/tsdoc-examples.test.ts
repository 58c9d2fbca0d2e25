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

it("TSDoc examples that define a graph list it in an app", () => {
  const definesGraph =
    /\.compile\(|\.build\(\)|\b(workflow|entrypoint|durable(Turn)?|create(ReactAgent|RetrievalAgent|Supervisor))\(/;
  // The adapters for LangGraph.js's checkpointers are for programs without an app.
  const definitions = examples.filter(
    ({ file, code }) => !file.startsWith("adapters/langgraph/") && definesGraph.test(code),
  );
  const outdated = definitions.filter(({ code }) => !code.includes("createApp("));
  expect(definitions.length).toBeGreaterThan(10);
  expect(outdated.map(({ file, line }) => `${file}:${line}`)).toEqual([]);
});
