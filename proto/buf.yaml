# `buf` checks what is here: `make buf`, which `make test-clients` does, too.
version: v2
modules:
  - path: .
lint:
  use:
    - STANDARD
  ignore_only:
    # These names were in use before the linter was; a new name would change generated code and
    # reflection for everybody, and the wire for nobody.
    RPC_REQUEST_RESPONSE_UNIQUE:
      # Publish and PublishStream differ in nothing but how many requests are in flight; one force-recovery
      # answers as the other does.
      - streamlog/v1/record_service.proto
      - streamlog/v1/admin_service.proto
    RPC_REQUEST_STANDARD_NAME:
      - streamlog/v1/record_service.proto
      # What a member says on its stream.
      - streamlog/v1/group_service.proto
    RPC_RESPONSE_STANDARD_NAME:
      - streamlog/v1/record_service.proto
      - streamlog/v1/admin_service.proto
      - streamlog/v1/group_service.proto
breaking:
  # Generated code of users must go on to compile.
  use:
    - FILE
  ignore:
    # See buf.stored.yaml.
    - consumer_groups
    - replication
    - streamlog/cluster
    - streamlog/messaging
    - streamlog/queues
    - streamlog/registry
    - streamlog/backup
    - streamlog/storage
