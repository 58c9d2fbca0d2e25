/** Implements gRPC server reflection, which lets clients such as `buf curl` and grpcurl discover services. */
import {
  createRegistry,
  type DescFile,
  type DescService,
  type MessageInitShape,
  type Registry,
  toBinary,
} from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { Code, type ConnectRouter } from "@connectrpc/connect";
import * as v1 from "./gen/grpc/reflection/v1/reflection_pb.ts";
import * as v1alpha from "./gen/grpc/reflection/v1alpha/reflection_pb.ts";

/** The v1 and v1alpha protocols differ only in their package names. */
type ReflectionRequest =
  | v1.ServerReflectionRequest["messageRequest"]
  | v1alpha.ServerReflectionRequest["messageRequest"];
type ReflectionResponse = MessageInitShape<typeof v1.ServerReflectionResponseSchema>["messageResponse"] &
  MessageInitShape<typeof v1alpha.ServerReflectionResponseSchema>["messageResponse"];

/** Describes the services already registered on `router`, so call it last. */
export function reflectionRoutes(router: ConnectRouter): void {
  const services = new Set([v1.ServerReflection, v1alpha.ServerReflection, ...router.handlers.map((h) => h.service)]);
  const directory = new DescriptorIndex([...services]);
  router.service(v1.ServerReflection, {
    async *serverReflectionInfo(requests) {
      for await (const request of requests) {
        const messageResponse = directory.respond(request.messageRequest);
        yield { validHost: request.host, originalRequest: request, messageResponse };
      }
    },
  });
  router.service(v1alpha.ServerReflection, {
    async *serverReflectionInfo(requests) {
      for await (const request of requests) {
        const messageResponse = directory.respond(request.messageRequest);
        yield { validHost: request.host, originalRequest: request, messageResponse };
      }
    },
  });
}

class DescriptorIndex {
  readonly #services: readonly DescService[];
  readonly #files: Map<string, DescFile> = new Map();
  readonly #registry: Registry;

  constructor(services: readonly DescService[]) {
    this.#services = services;
    for (const { file } of services) this.#add(file);
    this.#registry = createRegistry(...this.#files.values());
  }

  #add(file: DescFile): void {
    if (this.#files.has(file.proto.name)) return;
    this.#files.set(file.proto.name, file);
    for (const other of file.dependencies) this.#add(other);
  }

  respond(request: ReflectionRequest): ReflectionResponse {
    switch (request.case) {
      case "listServices":
        return {
          case: "listServicesResponse",
          value: { service: this.#services.map(({ typeName: name }) => ({ name })) },
        };
      case "fileByFilename":
        return this.#file(this.#files.get(request.value), request.value);
      case "fileContainingSymbol":
        return this.#file(this.#fileOf(request.value), request.value);
      case "fileContainingExtension":
        return errorResponse(Code.NotFound, "This server has no protobuf extensions.");
      case "allExtensionNumbersOfType":
        if (this.#registry.getMessage(request.value))
          return { case: "allExtensionNumbersResponse", value: { baseTypeName: request.value } };
        return errorResponse(Code.NotFound, `Unknown message type ${request.value}.`);
      case undefined:
        return errorResponse(Code.InvalidArgument, "The reflection request has a missing or unknown type.");
    }
  }

  /** Finds the file that defines a symbol. Methods, fields and enum values are found through their parent type. */
  #fileOf(symbol: string): DescFile | undefined {
    const found = this.#registry.get(symbol) ?? this.#registry.get(symbol.slice(0, symbol.lastIndexOf(".")));
    return found?.file;
  }

  /** Includes the file's transitive imports, which saves the client further requests. */
  #file(file: DescFile | undefined, name: string): ReflectionResponse {
    if (!file) return errorResponse(Code.NotFound, `Unknown proto file or symbol ${name}.`);
    const files = new Set([file]);
    for (const current of files) for (const other of current.dependencies) files.add(other);
    const fileDescriptorProto = [...files].map(({ proto }) => toBinary(FileDescriptorProtoSchema, proto));
    return { case: "fileDescriptorResponse", value: { fileDescriptorProto } };
  }
}

function errorResponse(errorCode: Code, errorMessage: string): ReflectionResponse {
  return { case: "errorResponse", value: { errorCode, errorMessage } };
}
