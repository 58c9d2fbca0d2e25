name: Feature or documentation
description: Something that you cannot do, or could not find in the manual.
body:
  - type: textarea
    id: goal
    attributes:
      label: What are you trying to do?
      description: Describe the application's need before any solution.
    validations:
      required: true
  - type: textarea
    id: today
    attributes:
      label: What have you tried?
      description: Name the pages that you read, and any workaround or other tool that does this well.
