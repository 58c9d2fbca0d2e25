/** Launches headless Chromium with the same-origin policy enforced. */
import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { findProgram } from "../../scripts/install/debs.ts";
import { requirePackages, requireTool } from "./tools.ts";

// Playwright is not a dependency of this package, so the types that tests use are declared here.
export interface Page {
  readonly mouse: { move(x: number, y: number): Promise<void> };
  readonly keyboard: { type(text: string): Promise<void> };
  goto(url: string): Promise<{ status(): number } | null>;
  waitForURL(pattern: string): Promise<void>;
  reload(): Promise<unknown>;
  close(): Promise<void>;
  url(): string;
  route(pattern: string, handler: (route: Route) => unknown): Promise<unknown>;
  unroute(pattern: string): Promise<void>;
  waitForResponse(pattern: string): Promise<unknown>;
  inputValue(selector: string): Promise<string>;
  fill(selector: string, text: string): Promise<void>;
  selectOption(selector: string, value: string | { label: string }): Promise<unknown>;
  setInputFiles(selector: string, path: string): Promise<void>;
  click(selector: string): Promise<void>;
  dblclick(selector: string): Promise<void>;
  waitForSelector(selector: string, options?: { timeout?: number }): Promise<unknown>;
  innerText(selector: string): Promise<string>;
  screenshot(options: { path: string; fullPage?: boolean }): Promise<unknown>;
  setViewportSize(size: { width: number; height: number }): Promise<void>;
  evaluate<Result>(expression: string): Promise<Result>;
  on(event: "request", listener: (request: { url(): string }) => void): void;
  on(event: "console", listener: (message: { text(): string }) => void): void;
  on(event: "pageerror", listener: (error: Error) => void): void;
}

/** A request that a test has intercepted. */
interface Route {
  request(): { method(): string };
  continue(): Promise<void>;
  /** Sends the request, without giving its response to the page. */
  fetch(): Promise<unknown>;
  abort(): Promise<void>;
  fulfill(response: { status: number; json: object }): Promise<void>;
}

/** A browser profile, whose tabs share their cookies. */
export interface BrowserContext extends Pick<Page, "route"> {
  newPage(): Promise<Page>;
  cookies(): Promise<object[]>;
  addCookies(cookies: object[]): Promise<void>;
  clearCookies(): Promise<void>;
  setOffline(isOffline: boolean): Promise<void>;
  close(): Promise<void>;
}

interface Browser {
  newContext(options: { viewport: { width: number; height: number } }): Promise<BrowserContext>;
  newPage(options: {
    viewport: { width: number; height: number };
    deviceScaleFactor?: number;
    timezoneId?: string;
  }): Promise<Page>;
  close(): Promise<void>;
}

interface LaunchOptions {
  executablePath: string;
  chromiumSandbox: boolean;
  env: NodeJS.ProcessEnv;
}

interface Playwright {
  readonly chromium: { launch(options: LaunchOptions): Promise<Browser> };
}

/** Debian packages for headless Chromium and a font, without which it renders no text. */
export const browserDebs: readonly string[] = ["chromium-headless-shell", "fonts-liberation"];

const folder = join(import.meta.dirname, "..", "..", "tools", "browser");
const names = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome-stable", "google-chrome"];
const applications = ["Google Chrome", "Chromium"].map((name) => `/Applications/${name}.app/Contents/MacOS/${name}`);

/** Looks in tools/browser, on PATH and in the macOS Applications folder. */
export function findBrowser(): ReturnType<typeof findProgram> {
  for (const name of names) {
    const program = findProgram(folder, name);
    if (program) return program;
  }
  const path = applications.find((application) => existsSync(application));
  return path === undefined ? undefined : { path, env: {} };
}

export async function openBrowser(): Promise<Browser> {
  const program = requireTool("browser", findBrowser);
  const { chromium } = createRequire(requirePackages("browser"))("playwright-core") as Playwright;
  return await chromium.launch({
    executablePath: program.path,
    // Chromium cannot start its sandbox as root.
    chromiumSandbox: process.getuid?.() !== 0,
    env: { ...process.env, ...program.env, ...fontEnv() },
  });
}

/** Points the browser to the fonts and font configuration that were installed with it. */
function fontEnv(): Record<string, string> {
  const root = join(folder, "root");
  const settings = join(root, "etc", "fonts");
  return {
    ...(existsSync(root) && { XDG_DATA_HOME: join(root, "usr", "share") }),
    ...(existsSync(settings) && { FONTCONFIG_PATH: settings }),
  };
}
