// @isolate the guard replaces the global fetch
import { createOpenAI } from "@ai-sdk/openai";
import { FakeChatModel } from "@langchain/core/utils/testing";
import { expect, test, vi } from "vitest";
import { Agent, Annotation, configureOutbound, START, StateGraph } from "../../../../src/mod.ts";
import { checkLangChainModel } from "../../../../src/run/residency/langchain/check-langchain-model.ts";
import { HostRegions } from "../../../../src/run/residency/outbound/host-regions.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { startRecordingServer } from "../../../support/network/recording-server.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("the request was not sent");

const region = "eu-central-1";
const claude = "anthropic.claude-sonnet-4-5-20250929-v1:0";
const arn = `arn:aws:bedrock:${region}:123456789012:inference-profile`;
const isAllowed = (work: Promise<unknown>) =>
  work.then(
    () => true,
    (error) => {
      expect(error).toEqual(errorWith("ResidencyViolation"));
      return false;
    },
  );

function runNode(residency: string, work: () => Promise<unknown>) {
  return new StateGraph({ unused: Annotation() })
    .addNode("work", () => work().then(() => ({})))
    .addEdge(START, "work")
    .compile({ name: "g", region })
    .invoke({}, { residency });
}

test.each([
  [claude, region, true],
  [`eu.${claude}`, "eu", true],
  [`${arn}/eu.${claude}`, "eu", true],
  [`eu.${claude}`, region, false],
  [`us.${claude}`, "eu", false],
  [`global.${claude}`, "eu", false],
  [`${arn}/global.${claude}`, "eu", false],
])("Bedrock's %s in Frankfurt, under the rule %s, is allowed: %s", async (modelId, residency, expected) => {
  const model = Object.assign(scriptedModel(["Noted"]), { modelId });
  const agent = Agent.builder("a").region(region).residency(residency).llm(model, { region });
  expect(await isAllowed(agent.build().invoke("hi"))).toBe(expected);

  // LangChain prints the errors of callback handlers.
  using _printed = vi.spyOn(console, "error").mockImplementation(() => {});
  const chat = new FakeChatModel({ metadata: { agentmatic_region: region } });
  chat.getLsParams = () => ({ ls_model_type: "chat", ls_model_name: modelId });
  expect(await isAllowed(runNode(residency, () => chat.invoke("hi")))).toBe(expected);

  await using server = await startRecordingServer();
  using _ = configureOutbound({ guard: "enforce", hosts: { [server.host]: region } });
  const url = `${server.url}/model/${encodeURIComponent(modelId)}/converse-stream`;
  expect(await isAllowed(runNode(residency, () => fetch(url)))).toBe(expected);
  expect(server.requests).toHaveLength(expected ? 1 : 0);
});

test.each(["application-inference-profile/a1", "default-prompt-router/anthropic.claude:1", "prompt/P1"])(
  "Bedrock's %s does not take the region of its host",
  async (resource) => {
    using _ = configureOutbound({ hosts: { "bedrock.invalid": region } });
    const ask = (modelId: string, options = {}) => {
      const model = Object.assign(scriptedModel(["Noted"]), {
        modelId,
        config: { baseUrl: "https://bedrock.invalid" },
      });
      return isAllowed(Agent.builder("a").region(region).residency("eu").llm(model, options).build().invoke("hi"));
    };
    const modelId = arn.replace("inference-profile", resource);
    expect([await ask(claude), await ask(modelId), await ask(modelId, { region: "eu" })]).toEqual([true, false, true]);
  },
);

test.each([
  [region, region, true],
  [region, undefined, false],
  [region, "us-east-1", false],
  ["us-east-1", region, false],
])("an application profile on a host in %s, declared as %s, is allowed: %s", async (hostRegion, declared, expected) => {
  using _ = configureOutbound({ hosts: { "bedrock.invalid": hostRegion } });
  const modelId = arn.replace("inference-profile", "application-inference-profile/a1");
  const baseUrl = "https://bedrock.invalid";
  const model = Object.assign(scriptedModel(["Noted"]), { modelId, config: { baseUrl } });
  const agent = Agent.builder("a")
    .region(region)
    .residency("eu")
    .llm(model, declared ? { region: declared } : {});
  expect(await isAllowed(agent.build().invoke("hi"))).toBe(expected);

  const checked: string[] = [];
  const chat = { id: ["ChatBedrock"], kwargs: { baseURL: baseUrl } };
  const metadata = { ls_model_name: modelId, agentmatic_region: declared };
  await checkLangChainModel([chat, [], "", "", {}, [], metadata], (each) => void checked.push(each));
  expect(checked).toEqual([hostRegion, declared ?? ""]);
});

test("an agent skips a global profile and uses its fallback", async () => {
  const global = Object.assign(scriptedModel(["global"]), { modelId: `global.${claude}` });
  const agent = Agent.builder("a").region(region).residency("eu").llm(global, { region });
  agent.fallbacks([{ model: scriptedModel(["regional"]), region }]);
  expect((await agent.build().invoke("hi")).text).toBe("regional");
});

test("Vertex AI's global location is outside the rule on any host", async () => {
  await using server = await startRecordingServer();
  using _ = configureOutbound({ guard: "enforce", hosts: { [server.host]: region } });
  const urlIn = (location: string) => `${server.url}/v1/projects/p/locations/${location}/endpoints/openapi`;
  const model = createOpenAI({ baseURL: urlIn("global"), apiKey: "k" }).chat("m");
  const agent = Agent.builder("a").region(region).residency("eu").llm(model, { region }).build();
  expect(await isAllowed(agent.invoke("hi"))).toBe(false);
  expect(await isAllowed(runNode("eu", () => fetch(urlIn("global"))))).toBe(false);
  expect(server.requests).toEqual([]);
  expect(await isAllowed(runNode("eu", () => fetch(urlIn("europe-west4"))))).toBe(true);
  expect(await isAllowed(runNode("eu", () => fetch(`${server.url}/sites/us.example.com`)))).toBe(true);
});

test.each([
  ["api.openai.com", "eu.api.openai.com", "*.openai.com"],
  ["api.mistral.ai", "api.eu.mistral.ai", "*.mistral.ai"],
  ["aiplatform.googleapis.com", "europe-west4-aiplatform.googleapis.com", "*.googleapis.com"],
])("a wildcard does not cover %s", (global, regional, wildcard) => {
  const regionOf = (entry: string, host: string) =>
    new HostRegions(`${entry}=eu`, "hosts").regionOf(new URL(`https://${host}`));
  expect([regionOf(wildcard, global), regionOf(wildcard, regional), regionOf(global, global)]).toEqual([
    undefined,
    "eu",
    "eu",
  ]);
});
