/** What every starter's chat page must do, whichever client it uses. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import type { BrowserContext, openBrowser } from "../../support/browser.ts";
import type { Child } from "../../support/process.ts";
import { ConsolePage, desktop } from "../console/console-page.ts";
import { expectToFitWindow } from "./starter-project.ts";

const phone = { width: 320, height: 568 };
const question = "Which order number should I refund?";
const scriptedCases = `
    const said = JSON.stringify(last);
    if (/Order 4 is/.test(said)) return Array.from({ length: 5000 }, (_, line) => "Line " + line).join("\\n");
    if (/Order 5 is/.test(said) && attempts++ === 0) return new Error("The model's secret");
    if (/Fail once/.test(said) && failures++ % 2 === 0) return new Error("The model's secret");
    if (/Say nothing/.test(said)) return "";
    if (/Tell a story/.test(said)) {
      if (!process.env.STORY_ENDS) return "Once upon a time" + " and then".repeat(5000);
      await new Promise((resolve) => {
        process.once("SIGUSR2", resolve);
        console.log("The story waits in process " + process.pid);
      });
      return "Once upon a time. The end.";
    }`;

/**
 * Order 3 never finishes, order 4 gets an answer of several minutes, and the first answer about order 5 fails, as does every
 * other one to "Fail once". A story takes several minutes too, unless the process has STORY_ENDS and gets SIGUSR2.
 */
export function addScriptedCases(cwd: string): void {
  const edit = (name: string, change: (text: string) => string) =>
    writeFileSync(join(cwd, name), change(readFileSync(join(cwd, name), "utf8")));
  edit("src/agent.ts", (text) => text.replace("setTimeout(", 'setTimeout(order === "3" ? 600_000 : '));
  edit(
    "src/model.ts",
    (text) =>
      `let attempts = 0;\nlet failures = 0;\n${text.replace("({ prompt })", "async ({ prompt })").replace(/const last = .*/, (line) => line + scriptedCases)}`,
  );
}

interface Site {
  readonly browser: Awaited<ReturnType<typeof openBrowser>>;
  readonly url: string;
  /** The process that makes the refunds, in a project with `addScriptedCases`. */
  readonly executor: Child;
  /** Starts the names of screenshots. */
  readonly name: string;
}

/** The outcome of these depends on the agent, the store and the process that executes. */
export const backendChecks = [
  checkIdentities,
  checkStop,
  checkLostResponses,
  checkLongAnswer,
  checkFailures,
  checkQueue,
];
/** These mostly wait for the page's polls and timeouts. They share no order and no scripted failure with the others. */
const pageChecks: typeof backendChecks = [
  checkUnsent,
  checkOtherUser,
  checkRetry,
  checkInput,
  checkRefusals,
  checkUnsentDecision,
  checkHungServer,
];
export const allChecks = [...backendChecks, ...pageChecks];

/** Runs the checks of the page beside those of the backend. */
export async function expectTruthfulChat(site: Site, checks = allChecks): Promise<void> {
  const groups = Map.groupBy(checks, (check) => pageChecks.includes(check));
  await Promise.all([...groups.values()].map((group) => runChecks(site, group)));
}

async function runChecks(site: Site, checks: typeof allChecks): Promise<void> {
  for (const check of checks) {
    const context = await site.browser.newContext({ viewport: phone });
    const tab = await Tab.open(site, context);
    await check(tab, site, context).catch(async (cause: unknown) => {
      throw new Error(`${check.name} failed on this page:\n${await tab.page.innerText("body")}`, { cause });
    });
    expect(tab.errors).toEqual([]);
    await context.close();
  }
}

/** Kills the server in the middle of an answer, and sends a new message and an unsent one before the next server has finished it. */
export async function expectRestartToKeepAnswer(
  site: Pick<Site, "browser" | "url">,
  server: { kill(): Promise<unknown>; start(env: { STORY_ENDS: string }): Promise<Child>; reloadsPage: boolean },
): Promise<void> {
  const context = await site.browser.newContext({ viewport: phone });
  const tab = await Tab.open(site, context);
  await tab.say("Tell a story");
  await tab.see("Once upon a time", ".assistant");
  await server.kill();
  await tab.say("Hello");
  await tab.expectTexts(".unsent", ["Hello"]);
  await tab.page.evaluate("document.body.classList.add('before-restart')");

  const restarted = await server.start({ STORY_ENDS: "1" });
  if (server.reloadsPage) await tab.page.waitForSelector("body:not(.before-restart) .unsent", { timeout: 120_000 });
  await tab.expectTexts("output", [""]);
  await tab.say("Anyone?");
  await tab.see("Anyone?", ".user:not(.sending, .unsent)");
  await tab.press("Resend");
  await tab.see("Hello", ".user:not(.sending, .unsent)");
  const [, pid] = await restarted.line(/The story waits in process (\d+)/, { timeoutMs: 120_000 });
  process.kill(Number(pid), "SIGUSR2");
  const story = ["Tell a story", "Once upon a time. The end."];
  await tab.expectTexts("main[aria-busy=false] > *", [...story, "Anyone?", question, "Hello", question]);
  await tab.expectTexts("output", [""]);
  await context.close();
}

class Tab extends ConsolePage {
  static async open({ url }: Pick<Site, "url">, context: BrowserContext, address = url): Promise<Tab> {
    const tab = new Tab(await context.newPage(), url);
    await tab.page.goto(address);
    return tab;
  }

  async say(text: string): Promise<void> {
    await this.page.fill("input", text);
    await this.press("Send");
  }

  texts(selector: string): Promise<string[]> {
    return this.page.evaluate(
      `[...document.querySelectorAll(${JSON.stringify(selector)})].map((each) => each.textContent)`,
    );
  }

  async expectTexts(selector: string, expected: readonly string[]): Promise<void> {
    await expect.poll(() => this.texts(selector), { timeout: 30_000 }).toEqual(expected);
  }

  async expectLayout(name: string): Promise<void> {
    await this.page.setViewportSize(desktop);
    await expectToFitWindow(this.page, name);
    await this.page.setViewportSize(phone);
    await expectToFitWindow(this.page, `${name}-phone`);
  }
}

function countRefunds({ executor }: Site, order: number): number {
  return executor.output.split(`Refunding order ${order} `).length - 1;
}

async function checkIdentities(first: Tab, site: Site, context: BrowserContext): Promise<void> {
  await first.press("Remember that I prefer email");
  await first.see("I will remember that.", ".assistant");
  await first.say("Refund order 1");
  await first.see("Needs approval", ".tool");

  const second = await Tab.open(site, context);
  await second.press("What do you know about me?");
  await second.expectTexts(".assistant", ["You told me: I prefer email"]);
  expect(await second.texts(".user")).toEqual(["What do you know about me?"]);

  const otherBrowser = await site.browser.newContext({ viewport: phone });
  const stranger = await Tab.open(site, otherBrowser, first.page.url());
  await stranger.press("What do you know about me?");
  await stranger.expectTexts(".assistant", ["I know nothing about you yet."]);
  expect(await stranger.texts(".user")).toEqual(["What do you know about me?"]);
  await otherBrowser.close();

  expect(await first.page.evaluate("document.cookie")).toBe("");
  await first.page.reload();
  await first.expectTexts(".badge", ["Done", "Needs approval"]);
}

async function checkStop(tab: Tab, site: Site): Promise<void> {
  await tab.say("Refund order 2");
  await tab.see("Needs approval", ".tool");
  await tab.press("Stop");
  await tab.expectTexts(".badge", ["Not run"]);
  await tab.say("Refund order 3");
  await tab.press("Approve");
  await site.executor.line(/Refunding order 3 /);
  await tab.page.reload();
  await tab.expectTexts("main[aria-busy=true] .badge", ["Not run", "Running"]);
  await tab.press("Stop");
  await tab.expectTexts(".badge", ["Not run", "May have taken effect"]);
  await tab.expectTexts(".note", ["This answer was stopped.", "This answer was stopped."]);
  await tab.expectLayout(`${site.name}-stopped`);
  await tab.page.reload();
  await tab.expectTexts(".badge", ["Not run", "May have taken effect"]);
  expect(countRefunds(site, 2)).toBe(0);
}

async function checkUnsent(tab: Tab, site: Site, context: BrowserContext): Promise<void> {
  await tab.say("Refund order 6");
  await tab.see("Needs approval", ".tool");
  await context.setOffline(true);
  await tab.press("Approve");
  await tab.expectTexts(".badge", ["Approval not sent"]);
  await tab.see("Reconnecting", "output");
  for (const text of ["Hello", "Never mind", "Anyone?"]) await tab.say(text);
  await tab.page.click('.unsent:has-text("Never mind") + .problem >> role=button[name="Discard"]');
  await tab.expectTexts(".unsent", ["Hello", "Anyone?"]);
  await tab.expectLayout(`${site.name}-unsent`);

  await context.setOffline(false);
  await tab.expectTexts("output", [""]);
  await tab.page.reload();
  const second = await Tab.open(site, context, tab.page.url());
  for (const each of [tab, second]) {
    await each.expectTexts(".badge", ["Approval not sent"]);
    await each.expectTexts(".unsent", ["Hello", "Anyone?"]);
  }
  let posts = 0;
  await context.route("**/api/chat", (route) => {
    posts++;
    return route.continue();
  });
  const answers = ["Order 6 is refunded.", question, question];
  for (const count of [1, 2, 3]) {
    // Both tabs resend, unless a poll has already shown one of them that the other has.
    const resend = `[...document.querySelectorAll("main button")].filter((each) => each.textContent === "Resend").at(${count - 4})?.click()`;
    await Promise.all([tab, second].map((each) => each.page.evaluate(resend)));
    for (const each of [tab, second]) {
      await each.expectTexts("main[aria-busy=false] .assistant", answers.slice(0, count));
      await each.expectTexts(".unsent", ["Hello", "Anyone?"].slice(count - 1));
    }
  }
  expect([posts, await tab.page.evaluate("localStorage.length")]).toEqual([3, 0]);
  await tab.page.reload();
  await tab.expectTexts(".user", ["Refund order 6", "Hello", "Anyone?"]);
  expect(countRefunds(site, 6)).toBe(1);
}

/** The cookie stands for a login, so a browser without it is another user's. */
async function checkOtherUser(tab: Tab, site: Site, context: BrowserContext): Promise<void> {
  await tab.page.route("**/api/chat", (route) => route.abort());
  await tab.say("My secret");
  await tab.expectTexts(".unsent", ["My secret"]);
  const cookies = await context.cookies();
  const address = tab.page.url();
  await tab.page.goto("about:blank");
  await context.clearCookies();
  const other = await Tab.open(site, context, address);
  await other.say("Hello");
  await other.expectTexts("main[aria-busy=false] > *", ["Hello", question]);
  await context.addCookies(cookies);
  await other.expectTexts("main > p", ["My secret"]);
}

/** Posts arrive, but no response does. The page cannot know that, and its user resends. */
async function checkLostResponses(tab: Tab, site: Site, context: BrowserContext): Promise<void> {
  let losesResponses = false;
  await tab.say("Hello");
  await tab.see("Which order number", "main[aria-busy=false]");
  await context.route("**/api/chat**", async (route) => {
    if (!losesResponses) return await route.continue();
    if (route.request().method() === "POST") await route.fetch();
    await route.abort();
  });
  for (const act of [() => tab.say("Refund order 8"), () => tab.press("Approve")]) {
    losesResponses = true;
    await act();
    await tab.press("Resend");
    await tab.page.waitForSelector('role=button[name="Resend"]');
    losesResponses = false;
    await tab.page.evaluate(
      "document.querySelector('main button')?.textContent === 'Resend' && document.querySelector('main button').click()",
    );
    await tab.page.waitForSelector("main:has(.badge.waiting, .badge.done):not(:has(.unsent, .sending))");
  }
  await tab.expectTexts("main[aria-busy=false] .assistant", [question, "Order 8 is refunded."]);

  losesResponses = true;
  await tab.say("Thanks");
  await tab.expectTexts(".unsent", ["Thanks"]);
  losesResponses = false;
  await tab.page.reload();
  await tab.expectTexts("main[aria-busy=false] .assistant", [question, "Order 8 is refunded.", question]);
  expect(await tab.texts(".user:not(.unsent)")).toEqual(["Hello", "Refund order 8", "Thanks"]);
  expect([await tab.texts(".unsent"), countRefunds(site, 8)]).toEqual([[], 1]);
}

async function checkLongAnswer(tab: Tab, site: Site): Promise<void> {
  const countLines = async () => (await tab.texts(".assistant")).join().split("\n").length;
  const waitForMoreLines = async (added: number) => {
    const expected = (await countLines()) + added;
    await expect.poll(countLines, { timeout: 30_000 }).toBeGreaterThan(expected);
  };
  const measure = (expression: string) =>
    tab.page.evaluate<number>(`((list) => ${expression})(document.querySelector("main"))`);
  const hiddenBelow = () => measure("list.scrollHeight - list.scrollTop - list.clientHeight");
  await tab.say("Refund order 4");
  await tab.press("Approve");
  await waitForMoreLines(30);
  expect(await hiddenBelow()).toBeLessThan(8);

  await tab.page.reload();
  await tab.see("Line 0 Line 1 ", ".assistant");
  await waitForMoreLines(5);
  expect(await hiddenBelow()).toBeLessThan(8);
  await tab.expectLayout(`${site.name}-long`);
  await measure("list.scrollTop = 0");
  await waitForMoreLines(5);
  expect(await measure("list.scrollTop")).toBe(0);

  await tab.press("Stop");
  await tab.expectTexts("main[aria-busy=false] dd", ["4", "Order 4 is refunded."]);
  await tab.expectTexts(".note", ["This answer was stopped."]);
  await tab.page.reload();
  await tab.expectTexts(".badge", ["Done"]);
  await tab.expectTexts(".note", ["This answer was stopped."]);
}

async function checkFailures(tab: Tab, site: Site, context: BrowserContext): Promise<void> {
  await tab.say("Refund order 5");
  await tab.press("Approve");
  await tab.see("could not finish its answer", ".problem");
  await tab.page.reload();
  await tab.see("could not finish its answer", ".problem");
  expect(await tab.page.innerText("body")).not.toMatch(/secret|NodeFailed/);
  await tab.expectLayout(`${site.name}-failed`);
  await tab.press("Try again");
  await tab.expectTexts("main[aria-busy=false] :is(.assistant, .problem)", ["Order 5 is refunded."]);
  expect(countRefunds(site, 5)).toBe(1);

  // A second tab on the same chat rejects a refund that the first has approved meanwhile.
  await tab.say("Refund order 9");
  await tab.see("Needs approval", ".tool");
  const late = await Tab.open(site, context, tab.page.url());
  await late.see("Needs approval", ".tool");
  const approved = Promise.withResolvers<void>();
  await late.page.route("**/api/chat", (route) => approved.promise.then(() => route.continue()));
  await late.press("Reject");
  await late.expectTexts(".badge", ["Done", "Sending…"]);
  await tab.press("Approve");
  await tab.see("Order 9 is refunded.", "main[aria-busy=false] .assistant");
  approved.resolve();
  await late.expectTexts(".badge", ["Done", "Done"]);
  await late.expectTexts("output", ["The chat had changed meanwhile, so that had no effect."]);
}

/** While a refund runs, another tab's rejection loses, and two messages wait for their turns. */
async function checkQueue(tab: Tab, site: Site, context: BrowserContext): Promise<void> {
  await tab.say("Refund order 3");
  const late = await Tab.open(site, context, tab.page.url());
  await late.see("Needs approval", ".tool");
  const approved = Promise.withResolvers<void>();
  await late.page.route("**/api/chat", (route) => approved.promise.then(() => route.continue()));
  await late.press("Reject");
  await tab.press("Approve");
  await tab.expectTexts(".badge", ["Running"]);
  approved.resolve();
  await late.expectTexts("main[aria-busy=true] .badge", ["Running"]);
  expect(await late.texts("output")).toEqual(["The chat had changed meanwhile, so that had no effect."]);

  await tab.page.evaluate(`new MutationObserver(() => {
    window.hasShownNote ||= document.querySelector(".note") !== null;
  }).observe(document.body, { childList: true, subtree: true })`);
  for (const text of ["First", "Second", "Third"]) {
    await tab.say(text);
    await tab.see(text, ".user:not(.sending, .unsent)");
  }
  expect(await tab.page.evaluate("window.hasShownNote")).toBe(false);
  await tab.press("Stop");
  await tab.see("This answer was stopped.", "main[aria-busy=false] .note");
}

async function checkUnsentDecision(tab: Tab, site: Site): Promise<void> {
  await tab.say("Refund order 12");
  await tab.see("Needs approval", ".tool");
  let losesPosts = true;
  await tab.page.route("**/api/chat", (route) => (losesPosts ? route.abort() : route.continue()));
  await tab.press("Approve");
  await tab.expectTexts(".badge", ["Approval not sent"]);
  losesPosts = false;
  await tab.say("Hello");
  await tab.expectTexts("main[aria-busy=false] > p", ["Refund order 12", "Order 12 is refunded.", "Hello", question]);
  await tab.expectTexts(".badge", ["Done"]);
  expect(countRefunds(site, 12)).toBe(1);
}

/** The server accepts connections, but answers nothing until it recovers. */
async function checkHungServer(tab: Tab): Promise<void> {
  await tab.say("Hello");
  await tab.see("Which order number", "main[aria-busy=false]");
  let isHung = true;
  await tab.page.route("**/api/chat**", (route) => (isHung ? undefined : route.continue()));
  await tab.say("Anyone?");
  await tab.expectTexts("output", ["The connection was lost. Reconnecting…"]);
  await tab.press("Stop");
  await tab.see("Stopping…", "output");
  await tab.see("The answer was not stopped.", "output");
  isHung = false;
  await tab.expectTexts("main[aria-busy=false] > p", ["Hello", question, "Anyone?", question]);
  await tab.expectTexts("output", [""]);
}

async function checkRetry(tab: Tab, site: Site): Promise<void> {
  await tab.page.evaluate(`new MutationObserver(() => {
    window.hasShownCode ||= document.body.innerText.includes("NodeFailed");
  }).observe(document.body, { childList: true, characterData: true, subtree: true })`);
  await tab.say("Fail once");
  await tab.see("could not finish its answer", ".problem");
  let losesPosts = true;
  await tab.page.route("**/api/chat", (route) => (losesPosts ? route.abort() : route.continue()));
  await tab.say("Refund order 10");
  await tab.expectTexts(".unsent", ["Refund order 10"]);
  await tab.expectLayout(`${site.name}-failed-and-unsent`);
  losesPosts = false;
  await tab.press("Try again");
  await tab.expectTexts("main[aria-busy=false] > p", ["Fail once", question, "Refund order 10"]);
  await tab.expectTexts(":is(.problem span, output)", ["Not sent.", ""]);
  expect(await tab.page.evaluate("window.hasShownCode")).toBe(false);
}

async function checkInput(tab: Tab, site: Site): Promise<void> {
  await tab.say("   ");
  await tab.page.fill("input", "Say nothing");
  await tab.page.dblclick('role=button[name="Send"]');
  await tab.expectTexts("main > *", ["Say nothing", "No answer was given."]);
  await tab.page.dblclick('role=button[name="What do you know about me?"]');
  await tab.see("I know nothing", "main[aria-busy=false]");
  await tab.expectTexts(":is(.user, .note)", ["Say nothing", "No answer was given.", "What do you know about me?"]);
  await tab.expectLayout(`${site.name}-empty`);
}

async function checkRefusals(tab: Tab, site: Site): Promise<void> {
  let isBroken = true;
  const json = { error: { code: "Internal", message: "See the server's log." } };
  await tab.page.route("**/api/chat/**", (route) =>
    isBroken ? route.fulfill({ status: 500, json }) : route.continue(),
  );
  await tab.page.reload();
  await tab.see("The chat did not load.", ".problem");
  await tab.expectLayout(`${site.name}-not-loaded`);
  // The page also tries again by itself, so this click is made in the same task as the count of its requests.
  const countRequestsOfClick = `(async () => {
    const send = fetch;
    let count = 0;
    window.fetch = (...args) => (count++, send(...args));
    document.querySelector(".problem button").click();
    for (let tick = 0; tick < 20; tick++) await undefined;
    return count;
  })()`;
  await expect.poll(() => tab.page.evaluate(countRequestsOfClick), { timeout: 30_000 }).toBe(1);
  isBroken = false;
  await tab.say("Refund order 11");
  await tab.see("Needs approval", "main[aria-busy=false] .tool");
  expect(await tab.count(".problem")).toBe(0);

  isBroken = true;
  await tab.expectTexts("output", ["The chat could not be updated. Trying again…"]);
  isBroken = false;
  await tab.expectTexts("output", [""]);
}
