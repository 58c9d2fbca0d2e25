// The module that workers load with `agentmatic-worker --graphs`.
import type { CompiledGraph } from "agentmatic";
import { GRAPH_NAME, mailTriage, type TriageChannels } from "./graph.ts";
import { languageFeatures, namedEntities } from "./nodes/features.ts";
import { parseMail } from "./nodes/parse.ts";

// Loading the NLP model takes half a second. Warming it up before the worker reports ready keeps that delay out of the
// runs that a replacement worker takes over.
const sample = await parseMail(
  "From: Ann <ann@example.org>\nSubject: Order 7\n\nPlease send 3 of them by Friday. Thanks!\n",
);
languageFeatures(sample);
namedEntities(sample);

export const triage: CompiledGraph<TriageChannels> = mailTriage.compile({ name: GRAPH_NAME });
