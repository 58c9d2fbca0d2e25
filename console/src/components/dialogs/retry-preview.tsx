/** What a retry would do, in the words that the command line uses. */
import { useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { describeRetryPreview } from "../../../../src/run/api/repair/describe-retry-preview.ts";
import type { RetryPreview } from "../../../../src/run/api/retry-api.ts";
import { client } from "../../api/client.ts";
import type { PreviewRetryResponse } from "../../api/messages.ts";

/** It is never refreshed, so that what the user confirms is what they have read. */
export function useRetryPreview(request: Parameters<typeof client.previewRetry>[0]) {
  return useQuery({
    queryKey: ["retry-preview", request],
    queryFn: ({ signal }) => client.previewRetry(request, { signal }),
    staleTime: "static",
    gcTime: 0,
  });
}

export function PreviewLines({ preview }: { preview: PreviewRetryResponse }): ReactNode {
  const lines = describeRetryPreview(preview as RetryPreview);
  return (
    lines.length > 0 && (
      <ul className="retry-preview">
        {lines.map((line) => (
          <li key={line}>{line}</li>
        ))}
      </ul>
    )
  );
}

const siblingChoices = {
  keep: "Keep their results. They did not use this task's result.",
  rerun: "Discard them too.",
};

/** Asks about the later calls that may be independent of the task that runs again. */
export function SiblingChoice({
  onChange,
  required,
}: {
  onChange(choice: string): void;
  required?: boolean;
}): ReactNode {
  return (
    <fieldset className="stack choice-group">
      <legend>What should happen to those calls?</legend>
      {Object.entries(siblingChoices).map(([value, label]) => (
        <label key={value}>
          <input type="radio" name="siblings" value={value} required={required} onChange={() => onChange(value)} />{" "}
          {label}
        </label>
      ))}
    </fieldset>
  );
}
