# A cluster for local use: the store's password is fixed, and ports are published on loopback only.
# compose.production.yaml runs the server and the console, with passwords of your own.
x-environment: &environment
  DATABASE_URL: postgres://agents:agents@postgres:5432/agents
  AGENTMATIC_STORE_REGION: eu-west-1
  AGENTMATIC_REGION: eu-west-1

x-service: &service
  build: .
  init: true
  command: ["--listen", "0.0.0.0:9090", "--metrics", "0.0.0.0:9091"]
  env_file: .env
  environment: *environment
  stop_grace_period: 35s
  depends_on:
    postgres:
      condition: service_healthy

services:
  postgres:
    image: postgres:18-alpine
    environment:
      POSTGRES_USER: agents
      POSTGRES_PASSWORD: agents
    ports: ["127.0.0.1:5432:5432"]
    volumes: ["postgres:/var/lib/postgresql"]
    healthcheck:
      test: ["CMD", "pg_isready", "-h", "127.0.0.1", "-U", "agents"]
      interval: 1s
      retries: 60

  worker-1: *service
  worker-2: *service

  backend:
    <<: *service
    entrypoint: "{{runInImage}}"
    command: start
    environment:
      <<: *environment
      AGENTMATIC_WORKERS: worker-1:9090,worker-2:9090
      APP_HOST: 0.0.0.0
      APP_PORT: "3000"
    ports: ["127.0.0.1:3000:3000"]

volumes:
  postgres:
