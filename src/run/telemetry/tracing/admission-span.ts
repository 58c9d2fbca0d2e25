/** The admission span, which connects the caller's trace to all attempts of a run. */
import { AgentmaticError } from "../../../errors.ts";
import { isRestricted, toIdAttributes } from "./run-id-attributes.ts";
import type { Accepted, AdmissionSpanRequest, Admit, Spans } from "./tracing-interface.ts";

/** Admits a run inside a span. The run's worker spans are children of that span and may outlive it. */
export async function admitTraced<Result extends Accepted>(
  spans: Spans,
  { graph, threadId, trace, mayHaveResidency }: AdmissionSpanRequest,
  admit: Admit<Result>,
): Promise<Result> {
  const span = spans.start("agentmatic.run.admit", { "agentmatic.graph": graph }, trace);
  try {
    const admitted = await admit(span.trace ?? trace);
    const { spec } = admitted.record;
    span.set(toIdAttributes(spec, isRestricted(spec.residency, spans.content?.forResidency(spec.residency))));
    return admitted;
  } catch (thrown) {
    // Admission failed, so the residency rule is unknown. Record the thread ID only if no rule can apply.
    if (!mayHaveResidency()) span.set({ "agentmatic.thread.id": threadId });
    span.fail(AgentmaticError.from(thrown));
    throw thrown;
  } finally {
    span.end();
  }
}
