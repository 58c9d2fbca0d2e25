/** The retrieval-augmented generation (RAG) graph: retrieve documents, rerank them, and answer with citations. */

import { END, START } from "../../../engine/graph/execution-plan.ts";
import { Annotation, type Channel } from "../../../engine/graph/state/channels.ts";
import type { BreakerPolicy } from "../../../engine/policy/circuit-breaker.ts";
import type { RetryPolicy } from "../../../engine/policy/retry.ts";
import type { TimeoutPolicy } from "../../../engine/policy/timeout.ts";
import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkCount } from "../../../run/request/field-validators.ts";
import { CompiledGraph } from "../../state-graph/compiled-graph.ts";
import { StateGraph, type StateGraphCompileOptions } from "../../state-graph/state-graph.ts";
import { describeAgent } from "../describe-agent.ts";
import { type AgentMessage, addMessages, type MessagesUpdate, textOf } from "../messages.ts";
import { convertBuffers } from "../model/files/read-file-data.ts";
import type { AgentGraphInput } from "../model-message-types.ts";
import {
  agentOptionHints,
  agentOptionNames,
  type ModelSettings,
  nodePolicies,
  pickCompileOptions,
  readModelSettings,
} from "../model-turn/model-settings.ts";
import { runModelTurn } from "../model-turn/model-turn.ts";
import { checkRegionName } from "../tools/tool.ts";
import { createModelAccounting } from "../usage/model-accounting.ts";
import { type Usage, usageChannel } from "../usage/token-usage.ts";
import { type Citation, resolveCitations } from "./citations.ts";
import {
  buildAnswerPrompt,
  buildTranscript,
  condensePrompt,
  maxQueryChars,
  truncateDocuments,
  truncateText,
} from "./prompts.ts";
import type { Reranker, RetrievedDocument, Retriever } from "./retriever-interface.ts";
import { readDocuments, readRanking } from "./validate-documents.ts";

/** Options for `createRetrievalAgent`. */
export interface RetrievalAgentOptions extends StateGraphCompileOptions, Omit<ModelSettings, "system" | "topK"> {
  name: string;
  /** Finds the documents for a question. */
  retriever: Retriever;
  /** Selects the best `topK` documents from four times as many retrieved candidates. */
  reranker?: Reranker;
  /** Policies for the `retrieve` and `rerank` nodes. The top-level policies apply to model calls. */
  retrieval?: RetrievalPolicies;
  /** The maximum number of documents in the prompt. Default 5. */
  topK?: number;
  /** The maximum total characters of documents in the prompt. The last document is truncated to fit. Default 24,000. */
  documentCharsMax?: number;
  /** Text to put before the built-in citation instructions. It is not stored in the thread. */
  system?: string;
  /** Whether the model rewrites follow-up questions as standalone search queries. Default true. */
  condense?: boolean;
}

/** Retry, timeout and circuit breaker policies for a step of a retrieval agent. */
export interface RetrievalPolicies {
  readonly retryPolicy?: RetryPolicy | readonly RetryPolicy[];
  readonly timeout?: number | TimeoutPolicy;
  readonly circuitBreaker?: BreakerPolicy;
  /**
   * The region that hosts the retriever and reranker. A run whose residency rule excludes it fails before calling them.
   * If omitted, they are assumed to run inside the worker, as `keywordRetriever` does.
   */
  readonly region?: string;
}

/** A retrieval agent's state: the conversation, plus the query and sources of the latest answer. */
export type RetrievalChannels = {
  readonly messages: Channel<readonly AgentMessage[], MessagesUpdate>;
  readonly usage: Channel<Usage, Usage>;
  readonly query: Channel<string>;
  /** The documents in prompt order. `[1]` cites the first. */
  readonly documents: Channel<readonly RetrievedDocument[]>;
  /** The documents that the answer cites. */
  readonly citations: Channel<readonly Citation[]>;
  /** Cited numbers that match no document. They are removed from the answer unless they look like an array index. */
  readonly unknownMarks: Channel<readonly number[]>;
};

const names: OptionNames<RetrievalAgentOptions> = {
  ...agentOptionNames,
  retriever: true,
  reranker: true,
  retrieval: true,
  topK: true,
  documentCharsMax: true,
  condense: true,
};
const policyNames: OptionNames<RetrievalPolicies> = {
  retryPolicy: true,
  timeout: true,
  circuitBreaker: true,
  region: true,
};
const maxTopK = 100;
const maxDocumentChars = 1_000_000;
/** With a reranker, this many candidates are retrieved per document kept. */
const rerankCandidateFactor = 4;

/**
 * Creates an agent that answers from retrieved documents and cites them. Its nodes are `query`, `retrieve`, `rerank`
 * (if configured) and `answer`. The last input message must be a user message.
 *
 * @throws `InvalidArgument` if an option is invalid. A run fails with the same code if a document is malformed.
 * @example
 * ```ts
 * const retriever = keywordRetriever([{ id: "refunds", text: "Refunds take five days." }]);
 * const faq = createRetrievalAgent({ name: "faq", llm: model, retriever });
 * const app = createApp({ graphs: { faq } });
 * await app.start();
 * const question = { role: "user", content: "How long do refunds take?" } as const;
 * const { citations } = await app.graphs.faq.invoke({ messages: [question] }, { threadId: "chat-1" });
 * ```
 */
export function createRetrievalAgent(
  options: RetrievalAgentOptions,
): CompiledGraph<RetrievalChannels, AgentGraphInput<RetrievalChannels>> {
  checkOptions(options);
  const { retriever, reranker, topK = 5, documentCharsMax = 24_000, condense = true, system, ...others } = options;
  const { retrieval = {} } = options;
  const compile = pickCompileOptions(options);
  // Here `topK` counts documents, so it must not reach the model as a sampling setting.
  const { turn, policies } = readModelSettings(others, []);
  const { region } = retrieval;
  checkRegionName(region, "retrieval.region");
  const retrievalPolicies = nodePolicies(retrieval, "retrieval.");
  const condenseTurn = { ...turn, system: condensePrompt, prepareStep: undefined, quiet: true };
  const condenses = (messages: readonly AgentMessage[]) =>
    condense && messages.some(({ role }) => role === "assistant");
  const graph = new StateGraph(createRetrievalChannels())
    .addNode(
      "query",
      async ({ messages, usage }, context) => {
        const question = getQuestion(messages);
        if (!condenses(messages)) return { query: truncateText(question, maxQueryChars) };
        const conversation = { messages: [buildTranscript(messages)], usage };
        const answer = await runModelTurn(condenseTurn, conversation, context);
        return { query: truncateText(textOf(answer.messages).trim() || question, maxQueryChars), usage: answer.usage };
      },
      policies,
    )
    .addNode(
      "retrieve",
      async ({ query }, { signal, checkRegion }) => {
        if (region !== undefined) checkRegion(region, "the retriever");
        const limit = reranker ? topK * rerankCandidateFactor : topK;
        const found = readDocuments(await retriever.retrieve(query, { signal, limit }), limit);
        return { documents: reranker ? found : truncateDocuments(found, documentCharsMax) };
      },
      retrievalPolicies,
    )
    .addNode(
      "answer",
      async ({ messages, documents, usage }, context) => {
        const answerOptions = {
          ...turn,
          system: buildAnswerPrompt(system, documents),
          continuesTask: condenses(messages),
        };
        const answer = await runModelTurn(answerOptions, { messages, usage }, context);
        const { message, citations, unknownMarks } = resolveCitations(answer.messages, documents);
        return { messages: message, usage: answer.usage, citations, unknownMarks };
      },
      policies,
    )
    .addEdge(START, "query")
    .addEdge("query", "retrieve")
    .addEdge("answer", END);
  if (!reranker) graph.addEdge("retrieve", "answer");
  else
    graph
      .addNode(
        "rerank",
        async ({ query, documents }, { signal, checkRegion }) => {
          if (region !== undefined) checkRegion(region, "the reranker");
          const ranked = documents.length === 0 ? [] : await reranker(query, documents, { signal, limit: topK });
          return { documents: truncateDocuments(readRanking(ranked, documents).slice(0, topK), documentCharsMax) };
        },
        retrievalPolicies,
      )
      .addEdge("retrieve", "rerank")
      .addEdge("rerank", "answer");
  const agent = describeAgent("retrieval", { ...others, system: system ?? "" });
  return new CompiledGraph(
    { ...graph.compile(compile).plan, agent, models: createModelAccounting(others, others.llm) },
    compile,
  );
}

export function createRetrievalChannels(): RetrievalChannels {
  const messages = Annotation<readonly AgentMessage[], MessagesUpdate>({ reducer: addMessages, default: () => [] });
  return {
    messages: { ...messages, toStorable: convertBuffers },
    usage: usageChannel,
    query: Annotation<string>(),
    documents: Annotation<readonly RetrievedDocument[]>(),
    citations: Annotation<readonly Citation[]>(),
    unknownMarks: Annotation<readonly number[]>(),
  };
}

function checkOptions(options: RetrievalAgentOptions): void {
  checkNames("", options, names, agentOptionHints);
  const { name, retriever, reranker, retrieval = {}, topK, documentCharsMax, system, condense } = options;
  checkNames("retrieval.", retrieval, policyNames);
  if (typeof name !== "string" || name === "") throw invalid("name", "must be a non-empty string");
  if (typeof retriever?.retrieve !== "function") {
    throw invalid("retriever", "must have a function retrieve(query, { signal, limit })");
  }
  if (reranker !== undefined && typeof reranker !== "function") throw invalid("reranker", "must be a function");
  if (topK !== undefined) checkCount("topK", topK, 1, maxTopK);
  if (documentCharsMax !== undefined) checkCount("documentCharsMax", documentCharsMax, 1, maxDocumentChars);
  if (system !== undefined && typeof system !== "string") throw invalid("system", "must be a string");
  if (condense !== undefined && typeof condense !== "boolean") throw invalid("condense", "must be true or false");
}

function getQuestion(messages: readonly AgentMessage[]): string {
  const last = messages.at(-1);
  const text = last?.role === "user" ? textOf(last).trim() : "";
  if (text !== "") return text;
  throw invalid("messages", "the last message must be a user message that contains text");
}
