/** Connects page.html to the client. The order's ID is in the URL, so a reload follows the same run. */
import { RunStatus } from "agentmatic/rpc";
import { followOrder, sendAddress, submitOrder } from "./client.ts";

const element = (id: string) => document.getElementById(id)!;
const orderId = () => location.hash.slice(1);

onSubmit("order", async (item) => {
  await fetch("/sign-in", { method: "POST" });
  const id = crypto.randomUUID();
  await submitOrder(id, item);
  location.hash = id;
  await showOrder();
});
onSubmit("address", (address) => sendAddress(orderId(), address));
if (orderId()) showOrder().catch(showError);

async function showOrder(): Promise<void> {
  element("order").hidden = true;
  element("address").hidden = false;
  const { run } = await followOrder(orderId(), (update) => {
    const step = element("steps").appendChild(document.createElement("li"));
    step.textContent = (update as { note: string }).note;
  });
  element("address").hidden = true;
  element("end").textContent = run?.status === RunStatus.SUCCEEDED ? "Done." : `Failed: ${run?.error?.message}`;
}

function onSubmit(formId: string, handle: (text: string) => Promise<void>): void {
  element(formId).addEventListener("submit", (event) => {
    event.preventDefault();
    handle(element(formId).querySelector("input")!.value).catch(showError);
  });
}

function showError(error: Error): void {
  element("end").textContent = error.message;
}
