name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  deploy:
    uses: ./.github/workflows/test-on-debian.yml
    with:
      script: test:deploy

  models:
    uses: ./.github/workflows/test-on-debian.yml
    with:
      script: test:models

  # The whole suite takes longer than a job may run. The budget ends a part before its job times out.
  long:
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14]
    uses: ./.github/workflows/test-on-debian.yml
    with:
      script: test:long
      shard: ${{ matrix.shard }}/14
      flag: --minutes=320
      timeout-minutes: 360

  # Covers what test:deploy cannot: Docker, Compose and the official base images.
  docker:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        runtime: [node, bun, deno]
    env:
      RUNTIME: ${{ matrix.runtime }}
      COMPOSE_FILE: compose.production.yaml
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 24
          cache: npm
      - run: npm ci && npm run build
      - name: Run a new project with Docker Compose
        run: |
          agentmatic() { node "$GITHUB_WORKSPACE/dist/bin/agentmatic.js" "$@"; }
          agentmatic init "$RUNNER_TEMP/shop" --runtime "$RUNTIME"
          cd "$RUNNER_TEMP/shop"
          agentmatic build --image agents:1
          token=$(openssl rand -hex 32)
          printf '%s\n' {POSTGRES_PASSWORD,WORKER_TOKEN,API_TOKEN,AGENTMATIC_TOKEN}="$token" >> .env
          trap 'docker compose logs' EXIT
          docker compose up --detach
          curl --fail --retry 30 --retry-delay 2 --retry-all-errors http://127.0.0.1:9095/console/
          agentmatic runs submit support --input '{"messages":[{"role":"user","content":"Hello"}]}' --wait

          rotated=$(openssl rand -hex 32)
          sed -i "s/^API_TOKEN=.*/API_TOKEN=$rotated/" .env
          docker compose up --detach
          curl --fail --retry 30 --retry-delay 2 --retry-all-errors --oauth2-bearer "$rotated" http://127.0.0.1:9095/runs
          test "$(curl --output /dev/null --write-out '%{http_code}' --oauth2-bearer "$token" http://127.0.0.1:9095/runs)" = 401
