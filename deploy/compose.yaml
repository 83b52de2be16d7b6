# Three nodes on one machine, to try a cluster or to run one for tests. From the top of the
# repository:
#   docker compose -f deploy/compose.yaml up --build --wait
#   docker compose -f deploy/compose.yaml run --rm client topic create rides --partitions 3
#   docker compose -f deploy/compose.yaml down         (keeps the volumes; add --volumes to delete)
# On this machine, the console is at http://127.0.0.1:8080. Native clients connect to 127.0.0.1:9092,
# and Kafka's clients to 127.0.0.1:19091. Other containers use node-1:9092 and node-1:9094.
# RabbitMQ's clients connect to 127.0.0.1:5672, or from other containers to node-1:5672.
# MQTT clients use port 1883 of the same hosts, or port 8083 with WebSocket.
# STOMP clients use port 61613, or port 15674 with WebSocket.
# Redis clients use port 6379. On the host it is 16379, so that a Redis cache can keep its port.
# NATS clients use port 4222, and Service Bus clients 5682.
name: streamlog

x-node: &node
  image: streamlog
  build:
    context: ..
    dockerfile: deploy/image/Containerfile
  restart: on-failure
  # Longer than shutdown.handover.ms and what follows it.
  stop_grace_period: 120s
  ulimits:
    nofile:
      soft: 65536
      hard: 65536
  read_only: true
  tmpfs:
    - /tmp
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true
  healthcheck:
    test: ["CMD", "/opt/streamlog/bin/python", "-I", "/opt/streamlog/ready.py"]
    interval: 5s
    timeout: 10s
    start_period: 60s
    retries: 3

x-environment: &environment
  STREAMLOG_BIND: 0.0.0.0:9092
  STREAMLOG_OPERATIONS_BIND: 0.0.0.0:9464
  # Traffic is not encrypted; the network of the composition is its own. See compose.secure.yaml.
  STREAMLOG_INSECURE: "true"
  STREAMLOG_CONTROLLERS: 1@node-1:9092,2@node-2:9092,3@node-3:9092
  # Forms a cluster of three blank nodes, and nothing when one of them belongs to a cluster. For a
  # node that lists itself alone: at the first start only, see README.md#a-new-cluster.
  STREAMLOG_NEW_CLUSTER: "true"

services:
  node-1:
    <<: *node
    hostname: node-1
    environment:
      <<: *environment
      STREAMLOG_NODE_ID: "1"
      STREAMLOG_ADVERTISED: node-1:9092
      STREAMLOG_LISTENERS: kafka=kafka@0.0.0.0:9094/node-1:9094,host=kafka@0.0.0.0:9095/127.0.0.1:19091,host-native=grpc@0.0.0.0:9192/127.0.0.1:9092,amqp=amqp@0.0.0.0:5672/127.0.0.1:5672,mqtt=mqtt@0.0.0.0:1883/node-1:1883,mqtt-ws=mqtt-ws@0.0.0.0:8083/node-1:8083,stomp=stomp@0.0.0.0:61613/node-1:61613,stomp-ws=stomp-ws@0.0.0.0:15674/node-1:15674,redis=redis@0.0.0.0:6379/127.0.0.1:16379,nats=nats@0.0.0.0:4222/127.0.0.1:4222,servicebus=servicebus@0.0.0.0:5682/127.0.0.1:5682
    ports:
      - 127.0.0.1:9464:9464
      - 127.0.0.1:19091:9095
      - 127.0.0.1:9092:9192
      - 127.0.0.1:5672:5672
      - 127.0.0.1:1883:1883
      - 127.0.0.1:8083:8083
      - 127.0.0.1:61613:61613
      - 127.0.0.1:15674:15674
      - 127.0.0.1:16379:6379
      - 127.0.0.1:4222:4222
      - 127.0.0.1:5682:5682
    volumes:
      - node-1:/var/lib/streamlog

  node-2:
    <<: *node
    hostname: node-2
    environment:
      <<: *environment
      STREAMLOG_NODE_ID: "2"
      STREAMLOG_ADVERTISED: node-2:9092
      STREAMLOG_LISTENERS: kafka=kafka@0.0.0.0:9094/node-2:9094,host=kafka@0.0.0.0:9095/127.0.0.1:19092,host-native=grpc@0.0.0.0:9192/127.0.0.1:9093,amqp=amqp@0.0.0.0:5672/127.0.0.1:5673,mqtt=mqtt@0.0.0.0:1883/node-2:1883,mqtt-ws=mqtt-ws@0.0.0.0:8083/node-2:8083,stomp=stomp@0.0.0.0:61613/node-2:61613,stomp-ws=stomp-ws@0.0.0.0:15674/node-2:15674,redis=redis@0.0.0.0:6379/127.0.0.1:16380,nats=nats@0.0.0.0:4222/127.0.0.1:4223,servicebus=servicebus@0.0.0.0:5682/127.0.0.1:5683
    ports:
      - 127.0.0.1:9465:9464
      - 127.0.0.1:19092:9095
      - 127.0.0.1:9093:9192
      - 127.0.0.1:5673:5672
      - 127.0.0.1:1884:1883
      - 127.0.0.1:8084:8083
      - 127.0.0.1:61614:61613
      - 127.0.0.1:15675:15674
      - 127.0.0.1:16380:6379
      - 127.0.0.1:4223:4222
      - 127.0.0.1:5683:5682
    volumes:
      - node-2:/var/lib/streamlog

  node-3:
    <<: *node
    hostname: node-3
    environment:
      <<: *environment
      STREAMLOG_NODE_ID: "3"
      STREAMLOG_ADVERTISED: node-3:9092
      STREAMLOG_LISTENERS: kafka=kafka@0.0.0.0:9094/node-3:9094,host=kafka@0.0.0.0:9095/127.0.0.1:19093,host-native=grpc@0.0.0.0:9192/127.0.0.1:9094,amqp=amqp@0.0.0.0:5672/127.0.0.1:5674,mqtt=mqtt@0.0.0.0:1883/node-3:1883,mqtt-ws=mqtt-ws@0.0.0.0:8083/node-3:8083,stomp=stomp@0.0.0.0:61613/node-3:61613,stomp-ws=stomp-ws@0.0.0.0:15674/node-3:15674,redis=redis@0.0.0.0:6379/127.0.0.1:16381,nats=nats@0.0.0.0:4222/127.0.0.1:4224,servicebus=servicebus@0.0.0.0:5682/127.0.0.1:5684
    ports:
      - 127.0.0.1:9466:9464
      - 127.0.0.1:19093:9095
      - 127.0.0.1:9094:9192
      - 127.0.0.1:5674:5672
      - 127.0.0.1:1885:1883
      - 127.0.0.1:8085:8083
      - 127.0.0.1:61615:61613
      - 127.0.0.1:15676:15674
      - 127.0.0.1:16381:6379
      - 127.0.0.1:4224:4222
      - 127.0.0.1:5684:5682
    volumes:
      - node-3:/var/lib/streamlog

  console:
    <<: *node
    entrypoint: ["/opt/streamlog/bin/streamlog", "console", "--bind=0.0.0.0:8080", "--insecure"]
    environment:
      STREAMLOG_BOOTSTRAP: node-1:9092,node-2:9092,node-3:9092
    ports:
      - 127.0.0.1:8080:8080
    healthcheck:
      test: ["CMD", "/opt/streamlog/bin/python", "-Ic", "import socket; socket.create_connection(('127.0.0.1', 8080)).close()"]

  # The command line, for `run`.
  client:
    image: streamlog
    profiles:
      - client
    entrypoint: ["/opt/streamlog/bin/streamlog"]
    environment:
      STREAMLOG_BOOTSTRAP: node-1:9092,node-2:9092,node-3:9092
    healthcheck:
      disable: true
    depends_on:
      node-1:
        condition: service_healthy
      node-2:
        condition: service_healthy
      node-3:
        condition: service_healthy

volumes:
  node-1:
  node-2:
  node-3:
