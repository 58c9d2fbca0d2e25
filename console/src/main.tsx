import { QueryClientProvider } from "@tanstack/react-query";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { finishSignIn, isOidcCallback } from "./api/oidc-session.ts";
import { queryClient } from "./api/queries.ts";
import { postUnconfirmedActions } from "./api/send-once.ts";
import { App } from "./app.tsx";
import "@xyflow/react/style.css";
import "./styles/theme.css";
import "./styles/layout.css";
import "./styles/components.css";
import "./styles/run.css";
import "./styles/run-log.css";
import "./styles/workflows.css";

postUnconfirmedActions();
if (isOidcCallback) void finishSignIn();
else
  createRoot(document.getElementById("root")!).render(
    <StrictMode>
      <QueryClientProvider client={queryClient}>
        <App />
      </QueryClientProvider>
    </StrictMode>,
  );
