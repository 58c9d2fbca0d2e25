version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
  ignore:
    # gRPC and etcd define the names in these protocols.
    - proto/grpc
    - proto/etcd
breaking:
  use:
    - FILE
