# The tests that need servers install them from Debian 12 and conda-forge.
name: Test on Debian

on:
  workflow_call:
    inputs:
      script:
        description: The npm script to run
        type: string
        required: true
      shard:
        description: The part of the test files to run
        type: string
        default: 1/1
      flag:
        description: One more flag for the script
        type: string
        default: ""
      timeout-minutes:
        type: number
        default: 60

permissions:
  contents: read

jobs:
  test:
    name: ${{ inputs.script }}
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.timeout-minutes }}
    container:
      image: node:24-bookworm
      # Tests create namespaces, and kill processes whose children must be reaped.
      options: --privileged --init --shm-size=2g
    steps:
      - uses: actions/checkout@v5
        with:
          # The compatibility tests build earlier releases from their commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory '*'
      - run: apt-get update && apt-get install --yes --no-install-recommends python3-venv
      - run: npm ci
      - run: npm run "$SCRIPT" -- --shard="$SHARD" ${FLAG:+"$FLAG"}
        env:
          SCRIPT: ${{ inputs.script }}
          SHARD: ${{ inputs.shard }}
          FLAG: ${{ inputs.flag }}
