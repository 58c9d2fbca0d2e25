import { Annotation, END, type NodeRunContext, START, StateGraph, type StateOf, type UpdateFor } from "agentmatic";
import { type TrailEntry, withExecutionLog } from "./execution-log.ts";
import { classify, loadModel, type Model, type Verdict } from "./nodes/classifier.ts";
import { type Draft, draftAnswer } from "./nodes/draft.ts";
import { type Entities, type LanguageFeatures, languageFeatures, namedEntities } from "./nodes/features.ts";
import { draftWithModel, workerLlm } from "./nodes/llm.ts";
import { type ParsedMail, parseMail } from "./nodes/parse.ts";
import { type Routing, route } from "./nodes/route.ts";
import { openTicket, type Ticket } from "./nodes/ticket.ts";

export const GRAPH_NAME = "mail-triage";
export const MODEL_VARIABLE = "MAIL_TRIAGE_MODEL";
export const TICKETS_VARIABLE = "MAIL_TRIAGE_TICKETS";

const channels = {
  /** The email's index in the corpus. */
  index: Annotation<number>(),
  /** The raw email, with one character per byte. It is cleared after parsing to keep the state small. */
  raw: Annotation<string>(),
  mail: Annotation<ParsedMail>(),
  features: Annotation<LanguageFeatures>(),
  entities: Annotation<Entities>(),
  verdict: Annotation<Verdict>(),
  route: Annotation<Routing>(),
  draft: Annotation<Draft>(),
  ticket: Annotation<Ticket>(),
  quarantined: Annotation<boolean>(),
  /** The committed node executions. Each node appends an entry. */
  trail: Annotation<TrailEntry[]>({ reducer: (trail, more) => [...trail, ...more], default: () => [] }),
};

export type TriageChannels = typeof channels;
export type TriageState = StateOf<TriageChannels>;
type Update = UpdateFor<TriageChannels>;

const node = (run: (state: TriageState, context: NodeRunContext) => Update | Promise<Update>) => withExecutionLog(run);

/**
 * parse → (features, entities, classify) → route → quarantine, or draft → ticket. The three analysis nodes run in
 * parallel, and `route` waits for all of them. Opening the ticket is the only side effect.
 */
export const mailTriage: StateGraph<TriageChannels> = new StateGraph(channels)
  .addNode(
    "parse",
    node(async ({ raw }) => ({ mail: await parseMail(raw), raw: "" })),
  )
  .addNode(
    "features",
    node(({ mail }) => ({ features: languageFeatures(mail) })),
  )
  .addNode(
    "entities",
    node(({ mail }) => ({ entities: namedEntities(mail) })),
  )
  .addNode(
    "classify",
    node(({ mail }) => ({ verdict: classify(model(), mail) })),
  )
  .addNode(
    "route",
    node((state) => ({ route: route(state) })),
  )
  .addNode(
    "quarantine",
    node(() => ({ quarantined: true })),
  )
  .addNode(
    "draft",
    node(async (state, { signal }) => ({ draft: await draft(state, signal) })),
  )
  .addNode(
    "ticket",
    node((state, { idempotencyUuid }) => ({ ticket: ticket(state, idempotencyUuid) })),
  )
  .addEdge(START, "parse")
  .addEdge("parse", "features")
  .addEdge("parse", "entities")
  .addEdge("parse", "classify")
  .addEdge(["features", "entities", "classify"], "route")
  .addConditionalEdges("route", (state) => (state.route.unit === "quarantine" ? "quarantine" : "draft"), [
    "quarantine",
    "draft",
  ])
  .addEdge("draft", "ticket")
  .addEdge("ticket", END)
  .addEdge("quarantine", END);

let loaded: Model | undefined;

/** Loads the classifier that the launcher trained, on first use in each process. */
function model(): Model {
  loaded ??= loadModel(setting(MODEL_VARIABLE));
  return loaded;
}

function draft(state: TriageState, signal: AbortSignal): Draft | Promise<Draft> {
  const llm = workerLlm(process.env);
  return llm === undefined ? draftAnswer(state) : draftWithModel(state, llm, signal);
}

function ticket({ route: { unit, urgent }, draft: { subject } }: TriageState, key: string): Ticket {
  return openTicket(setting(TICKETS_VARIABLE), key, { unit, urgent, subject });
}

function setting(name: string): string {
  const value = process.env[name];
  if (value) return value;
  throw new Error(`${name} is not set: main.ts sets it for its workers`);
}
