import { Code } from "@connectrpc/connect";
import {
  Brain,
  CalendarClock,
  FlaskConical,
  Inbox,
  ListChecks,
  LogOut,
  MessagesSquare,
  Server,
  Workflow,
} from "lucide-react";
import { type ReactNode, useState } from "react";
import { hasCode, hasToken, setToken } from "./api/client.ts";
import { useGraphs, usePermissions } from "./api/queries.ts";
import { DialogHost } from "./components/dialogs/action-dialog.tsx";
import { ErrorBoundary } from "./components/error-boundary.tsx";
import { InboxCount } from "./components/inbox-count.tsx";
import { OutcomeList } from "./components/outcome-list.tsx";
import { Page } from "./components/page.tsx";
import { Empty } from "./components/query-view.tsx";
import { ThemeToggle } from "./components/theme-toggle.tsx";
import logo from "./logo.svg";
import { ClusterPage } from "./pages/cluster/cluster-page.tsx";
import { InboxPage } from "./pages/inbox-page.tsx";
import { MemoryPage } from "./pages/memory/memory-page.tsx";
import { PlaygroundPage } from "./pages/playground/playground-page.tsx";
import { RunPage } from "./pages/run/run-page.tsx";
import { RunsPage } from "./pages/runs-page.tsx";
import { SchedulesPage } from "./pages/schedules-page.tsx";
import { SignInPage } from "./pages/sign-in-page.tsx";
import { ThreadPage } from "./pages/thread/thread-page.tsx";
import { ThreadsPage } from "./pages/threads-page.tsx";
import { WorkflowPage } from "./pages/workflows/workflow-page.tsx";
import { WorkflowsPage } from "./pages/workflows/workflows-page.tsx";
import { href, useRoute } from "./router.ts";

const sections = [
  { page: "workflows", label: "Workflows", Icon: Workflow, Main: WorkflowsPage, Detail: WorkflowPage },
  { page: "runs", label: "Runs", Icon: ListChecks, Main: RunsPage, Detail: RunPage },
  { page: "threads", label: "Threads", Icon: MessagesSquare, Main: ThreadsPage, Detail: ThreadPage },
  { page: "inbox", label: "Inbox", Icon: Inbox, Main: InboxPage },
  { page: "memory", label: "Memory", Icon: Brain, Main: MemoryPage },
  { page: "playground", label: "Playground", Icon: FlaskConical, Main: PlaygroundPage },
  { page: "schedules", label: "Schedules", Icon: CalendarClock, Main: SchedulesPage },
  { page: "cluster", label: "Cluster", Icon: Server, Main: ClusterPage },
];

export function App(): ReactNode {
  const { page, params } = useRoute();
  const { error } = useGraphs();
  const { mayWrite, isTenant } = usePermissions();
  const menu = sections.filter((section) =>
    section.page === "cluster" ? !isTenant : section.page !== "playground" || mayWrite,
  );
  // Kept in state, because a refetch clears the query's error and would empty the form.
  const [signInError, setSignInError] = useState<Error | null>(null);
  if (!signInError && hasCode(error, Code.Unauthenticated)) setSignInError(error);
  if (signInError) return <SignInPage error={signInError} />;
  const current = sections.find((section) => section.page === (page || "workflows"));
  const { Main = NotFoundPage, Detail } = current ?? {};
  return (
    <div className="shell">
      <nav className="sidebar" aria-label="Main">
        <div className="brand">
          <img src={logo} alt="" />
          agentmatic
        </div>
        {menu.map((section) => (
          <a key={section.page} href={href(section.page)} aria-current={section === current ? "page" : undefined}>
            <section.Icon />
            {section.label}
            {section.page === "inbox" && <InboxCount />}
          </a>
        ))}
        <div className="grow" />
        <ThemeToggle />
        {hasToken && (
          <button type="button" onClick={() => setToken(undefined)}>
            <LogOut />
            Sign out
          </button>
        )}
      </nav>
      <ErrorBoundary key={`${page} ${params.id}`}>
        <DialogHost>{Detail && params.id ? <Detail id={params.id} /> : <Main />}</DialogHost>
      </ErrorBoundary>
      <OutcomeList />
    </div>
  );
}

function NotFoundPage(): ReactNode {
  return (
    <Page title="Not found">
      <Empty title="There is no such page">Choose one from the menu.</Empty>
    </Page>
  );
}
