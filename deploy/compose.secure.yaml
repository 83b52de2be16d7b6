# This adds TLS, logins and audit files to compose.yaml. From the top of the repository:
#   export COMPOSE_FILE=deploy/compose.yaml:deploy/compose.secure.yaml
#   docker compose up --build --wait
#   docker compose run --rm client topic create rides --partitions 3
# Its own name gives it its own volumes, apart from those of an unsecured cluster.
name: streamlog-secure

x-node: &node
  environment: &environment
    STREAMLOG_INSECURE: "false"
    STREAMLOG_CERTS_DIR: /etc/streamlog/secrets
    STREAMLOG_ADMIN_PASSWORD_FILE: /etc/streamlog/secrets/admin.password
    STREAMLOG_AUDIT_FILE: /var/log/streamlog/audit.jsonl
    STREAMLOG_OPERATIONS_TLS: "true"
  depends_on:
    certs:
      condition: service_completed_successfully

services:
  # Makes what is missing, renews the certificates, and gives each container its own secrets only.
  certs:
    image: streamlog
    build:
      context: ..
      dockerfile: deploy/image/Containerfile
    user: root
    network_mode: none
    working_dir: /secrets/all
    healthcheck:
      disable: true
    entrypoint:
      - /bin/sh
      - -ec
      - |
        umask 077
        test -s admin.password || head -c 24 /dev/urandom | base64 > admin.password
        streamlog certs init . --node 1=node-1,127.0.0.1 --node 2=node-2,127.0.0.1 --node 3=node-3,127.0.0.1
        streamlog certs renew .
        for node in node-1 node-2 node-3; do
          install -o 10001 -m 0600 admin.password $$node/* ../$$node
        done
        install -o 10001 -m 0600 admin.password ca.crt ../client
        install -o 10001 -m 0600 ca.crt ../console
    volumes:
      - secrets:/secrets/all
      - node-1-secrets:/secrets/node-1
      - node-2-secrets:/secrets/node-2
      - node-3-secrets:/secrets/node-3
      - client-secrets:/secrets/client
      - console-secrets:/secrets/console

  node-1:
    <<: *node
    environment:
      <<: *environment
      STREAMLOG_LISTENERS: kafka=kafka-tls@0.0.0.0:9094/node-1:9094,host=kafka-tls@0.0.0.0:9095/127.0.0.1:19091,host-native=grpc-tls@0.0.0.0:9192/127.0.0.1:9092,amqp=amqp-tls@0.0.0.0:5672/127.0.0.1:5672,mqtt=mqtt-tls@0.0.0.0:1883/node-1:1883,mqtt-ws=mqtt-wss@0.0.0.0:8083/node-1:8083,stomp=stomp-tls@0.0.0.0:61613/node-1:61613,stomp-ws=stomp-wss@0.0.0.0:15674/node-1:15674,redis=redis-tls@0.0.0.0:6379/127.0.0.1:16379,nats=nats-tls@0.0.0.0:4222/127.0.0.1:4222,servicebus=servicebus-tls@0.0.0.0:5682/127.0.0.1:5682
    volumes:
      - node-1-secrets:/etc/streamlog/secrets:ro
      - node-1-audit:/var/log/streamlog

  node-2:
    <<: *node
    environment:
      <<: *environment
      STREAMLOG_LISTENERS: kafka=kafka-tls@0.0.0.0:9094/node-2:9094,host=kafka-tls@0.0.0.0:9095/127.0.0.1:19092,host-native=grpc-tls@0.0.0.0:9192/127.0.0.1:9093,amqp=amqp-tls@0.0.0.0:5672/127.0.0.1:5673,mqtt=mqtt-tls@0.0.0.0:1883/node-2:1883,mqtt-ws=mqtt-wss@0.0.0.0:8083/node-2:8083,stomp=stomp-tls@0.0.0.0:61613/node-2:61613,stomp-ws=stomp-wss@0.0.0.0:15674/node-2:15674,redis=redis-tls@0.0.0.0:6379/127.0.0.1:16380,nats=nats-tls@0.0.0.0:4222/127.0.0.1:4223,servicebus=servicebus-tls@0.0.0.0:5682/127.0.0.1:5683
    volumes:
      - node-2-secrets:/etc/streamlog/secrets:ro
      - node-2-audit:/var/log/streamlog

  node-3:
    <<: *node
    environment:
      <<: *environment
      STREAMLOG_LISTENERS: kafka=kafka-tls@0.0.0.0:9094/node-3:9094,host=kafka-tls@0.0.0.0:9095/127.0.0.1:19093,host-native=grpc-tls@0.0.0.0:9192/127.0.0.1:9094,amqp=amqp-tls@0.0.0.0:5672/127.0.0.1:5674,mqtt=mqtt-tls@0.0.0.0:1883/node-3:1883,mqtt-ws=mqtt-wss@0.0.0.0:8083/node-3:8083,stomp=stomp-tls@0.0.0.0:61613/node-3:61613,stomp-ws=stomp-wss@0.0.0.0:15674/node-3:15674,redis=redis-tls@0.0.0.0:6379/127.0.0.1:16381,nats=nats-tls@0.0.0.0:4222/127.0.0.1:4224,servicebus=servicebus-tls@0.0.0.0:5682/127.0.0.1:5684
    volumes:
      - node-3-secrets:/etc/streamlog/secrets:ro
      - node-3-audit:/var/log/streamlog

  # The console gets only the CA. Its visitors log in as users of the cluster.
  console:
    <<: *node
    entrypoint: ["/opt/streamlog/bin/streamlog", "console", "--bind=0.0.0.0:8080"]
    environment:
      STREAMLOG_CA_FILE: /etc/streamlog/secrets/ca.crt
    volumes:
      - console-secrets:/etc/streamlog/secrets:ro

  client:
    environment:
      STREAMLOG_CA_FILE: /etc/streamlog/secrets/ca.crt
      STREAMLOG_USER: admin
      STREAMLOG_PASSWORD_FILE: /etc/streamlog/secrets/admin.password
    volumes:
      - client-secrets:/etc/streamlog/secrets:ro

volumes:
  secrets:
  node-1-secrets:
  node-1-audit:
  node-2-secrets:
  node-2-audit:
  node-3-secrets:
  node-3-audit:
  client-secrets:
  console-secrets:
