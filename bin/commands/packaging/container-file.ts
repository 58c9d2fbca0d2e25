/** Generates a worker's Containerfile. deploy/container/Containerfile is the output for `graphs.ts`. */

/** `graphs` is the module's path relative to the project directory. */
export function containerFile(graphs: string, { hasVendorFolder }: { hasVendorFolder?: boolean } = {}): string {
  return `# Builds a worker image with this project's graphs. Requires package.json, with agentmatic as a dependency, and
# package-lock.json. List node_modules, .git and .env in .dockerignore to keep them out of the image.
FROM node:24-alpine AS packages
WORKDIR /app
COPY package.json package-lock.json ./
${hasVendorFolder ? "COPY vendor ./vendor\n" : ""}RUN npm ci --omit=dev --no-audit --no-fund

FROM node:24-alpine
WORKDIR /app
COPY --from=packages /app/node_modules ./node_modules
COPY . .
ENV NODE_ENV=production PATH=/app/node_modules/.bin:$PATH AGENTMATIC_GRAPHS=${JSON.stringify(`/app/${graphs}`)}
USER 1000:1000
EXPOSE 9090 9091
ENTRYPOINT ["agentmatic-worker"]
CMD ["--listen", "0.0.0.0:9090", "--metrics", "0.0.0.0:9091", "--secure"]
`;
}
