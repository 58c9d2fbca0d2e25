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
    - FIELD_NO_DELETE_UNLESS_NAME_RESERVED
    - FIELD_NO_DELETE_UNLESS_NUMBER_RESERVED
  except:
    # A field may go once its name and number are reserved.
    - FIELD_NO_DELETE
