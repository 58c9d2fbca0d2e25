name: Bug
description: Something gives a wrong result, loses work, or fails where the manual says that it works.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Check `docs/known-issues.md` first. Report a vulnerability or a residency leak privately, as `SECURITY.md` describes.
        Remove keys, store URLs and your users' content from everything that you paste.
  - type: textarea
    id: behavior
    attributes:
      label: What happened, and what did you expect?
      description: Include the error's code, message and `details.reason`, and any crash, deploy or failover before it.
    validations:
      required: true
  - type: textarea
    id: reproduction
    attributes:
      label: A small program that shows it
      description: '`createApp({ store: "memory:" })` and `scriptedModel` need no database or API key.'
      render: typescript
  - type: textarea
    id: setup
    attributes:
      label: Setup
      description: The versions of agentmatic and the runtime, the store, and whether you use workers. `agentmatic doctor` prints most of this.
    validations:
      required: true
