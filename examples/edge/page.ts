/** The browser client. It starts a run, streams its output and answers its interrupt. */
import { connectRuns } from "agentmatic/edge";

// The token is in the fragment, which a browser does not send to the page's server.
const token = location.hash.slice(1);
const runs = connectRuns(new URLSearchParams(location.search).get("worker") ?? location.origin, { token });
const find = <T extends HTMLElement>(selector: string) => document.querySelector<T>(selector)!;

find("form").addEventListener("submit", async (event) => {
  event.preventDefault();
  find("#steps").replaceChildren();
  find("#end").textContent = "";
  const { runId } = await runs.submit({ graph: "trip", input: { place: find<HTMLInputElement>("input").value } });
  await follow(runId);
});

async function follow(runId: string, after?: string): Promise<void> {
  const steps = new Map<string, HTMLElement>();
  for await (const frame of runs.join(runId, { events: ["custom", "updates"], ...(after && { after }) })) {
    if (frame.type === "end") {
      const [question] = frame.interrupts;
      if (question) ask(frame.run.threadId, String(question.value));
      else find("#end").textContent = (frame.output as { booked: boolean }).booked ? "Booked." : "Not booked.";
    } else if (frame.kind === "custom") {
      const step = steps.get(frame.node) ?? find("#steps").appendChild(document.createElement("li"));
      steps.set(frame.node, step);
      step.append(String(frame.data));
    } else steps.get(frame.node)?.classList.add("done");
  }
}

function ask(threadId: string, text: string): void {
  const question = find("#question");
  question.querySelector("span")!.textContent = text;
  question.hidden = false;
  question.onclick = async ({ target }) => {
    if (!(target instanceof HTMLButtonElement)) return;
    question.hidden = true;
    const { runId, after } = await runs.resume({ threadId, answer: target.value });
    await follow(runId, after);
  };
}
