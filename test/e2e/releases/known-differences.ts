/**
 * The released tests that are skipped, by reason. An entry is a file and the start of a test's full name. Add one only if
 * the test asserts wording, internals or a wrong result: if a correct program would notice the change, fix the change.
 */
import type { Release } from "../../support/releases.ts";

export const knownDifferences: Record<Release, Record<string, readonly string[]>> = {
  "0.1.0": {
    "mocks an internal module": ["features/runner-import: where the runner's module could not be loaded"],
    "compares all details of an error, which gained `field`": ["unit/graph/builder: a node's options out of bounds"],
    "expects a default that 0.2.0 changed, and that an option restores": [
      "unit/agent/http: a service that fails again and again",
      "unit/agent/http: an answer that breaks off",
      "unit/agent/mcp: a server on stdio that dies",
      "unit/agent/supervisor: what an agent says is cut",
    ],
    "expects a response format beside tools, with which vLLM never calls one": [
      "unit/agent/http: the final answer as a value: the schema goes",
    ],
    "expects the model to be told that an unapproved call may have had its effect": [
      "unit/agent/approval: a new message in place of an answer keeps the result",
    ],
    "matches wording": [
      "features/shared-limit: a model's calls and tokens",
      "unit/agent/mcp: a result is told as what it is: an error without a word",
      "unit/agent/mcp: a result is told as what it is: too much",
      "unit/agent/mcp: an unknown tool",
      "unit/agent/mcp: when its time is over",
      "unit/agent/nested: an error inside",
      "unit/agent/react: a tool that is not there",
      "unit/agent/steps: an agent's own maxSteps",
      "unit/agent/supervisor: a model that only hands out work",
      "unit/agent/supervisor: an agent that calls its own supervisor",
      "unit/agent/supervisor: an agent that remembers",
      "unit/agent/supervisor: an unknown agent",
      "unit/functional/caught: of a stored error",
      "unit/testing/crash: a graph that does not",
    ],
  },
  "0.2.0": {
    "expects stopped text to be lost": ["in process", "on workers", "on peers"].map(
      (where) => `unit/ai-sdk/chat-handler: chatHandler ${where} cancels an answer on the stop route`,
    ),
    "mocks an internal module": ["integration/features/runner-import: retries a failed import"],
    "expects a cancelled delayed run to vanish, unlike any other run": [
      "integration/langgraph-api/request-guards: a page on another origin cancels runs and copies threads",
      "integration/langgraph-api/runs-and-replicas: runs gives a delayed run an ID at once",
    ],
    "expects tokens to be lost that the worker now replays": [
      "integration/langgraph-api/message-streams: replays only the answer of an earlier run of chat from the store",
      "unit/service/events/event-gaps: tokens lost by",
      "unit/service/join: a client that switches coordinators during a superstep gets a retraction",
    ],
    "expects a response format beside tools, with which vLLM never calls one": [
      "unit/agent/model/http-provider: sends the output schema",
    ],
    "expects a limitation that has been lifted": [
      "e2e/serve/serve-command: serves a LangGraph project to separate users",
      "integration/langgraph-api/runs-and-replicas: replicas resumes a v1 stream with the next token, or elsewhere",
    ],
  },
  "0.3.0": {
    "expects a state update to pass a pending run, unlike in LangGraph": [
      "integration/langgraph-api/run-management: a delayed run does not block state updates",
    ],
    "counts on a parent being suspended for a quick child": [
      "integration/features/child-run-replays: a parent that only waits is suspended at once",
      "integration/features/child-run-replays: a task that hides its wait for a child finishes, and logs",
      "integration/features/child-runs: in virtual time an input that changes on replay fails",
    ],
    "expects a swap of results to fail, which no longer happens": [
      "integration/features/child-run-replays: a call whose result went to an overlapping one fails",
    ],
    "checks a replacement of LangGraph.js that this suite does not apply": [
      "integration/langgraph/oldest-langgraph: runs on a release without RunControl",
    ],
    "expects an accepted message to be deleted": ["unit/ai-sdk/stop-and-steer: withdraws an undelivered message"],
    "mocks an internal module": ["integration/features/runner-import: retries a failed import"],
  },
  "0.4.0": {
    "mocks an internal module": ["integration/features/runner-import: retries a failed import"],
  },
  "0.5.0": {
    "mocks an internal module": ["integration/features/runner-import: retries a failed import"],
  },
};
