import com.rabbitmq.client.*;
import java.io.IOException;
import java.util.*;
import java.util.concurrent.*;

/** The scenarios of test_libraries.py with RabbitMQ's Java client. Each prints what it observes. */
public record Scenarios(String name, Channel sender, Channel receiver) {
  public static void main(String[] arguments) throws Exception {
    try (var first = new ConnectionFactory().newConnection(address(arguments[2]));
        var second = new ConnectionFactory().newConnection(address(arguments[3]))) {
      new Scenarios(arguments[1], first.createChannel(), second.createChannel()).run(arguments[0]);
    }
  }

  static Address[] address(String url) {
    return Address.parseAddresses(url.substring(url.indexOf('@') + 1));
  }

  void run(String scenario) throws Exception {
    switch (scenario) {
      case "hello" -> hello();
      case "work" -> work();
      case "fanout" -> route("fanout", "unused", "a b", 2, 2);
      case "routing" -> route("direct", "warning error", "info error warning", 2, 1);
      case "topics" -> route("topic", "disk.# *.error", "disk.error net.info net.error disk", 3, 1);
      case "rpc" -> call(sender.queueDeclare().getQueue());
      case "direct_reply" -> call("amq.rabbitmq.reply-to");
      case "confirms" -> confirms();
      case "dead_letter" -> deadLetter();
      case "refusal" -> refusal();
      default -> throw new IllegalArgumentException(scenario);
    }
  }

  static <T> T show(T seen) {
    System.out.print((seen instanceof Delivery it ? new String(it.getBody()) : seen) + " ");
    return seen;
  }

  static BlockingQueue<Delivery> consume(Channel channel, String queue, boolean autoAck)
      throws IOException {
    var inbox = new LinkedBlockingQueue<Delivery>();
    channel.basicConsume(queue, autoAck, (tag, message) -> inbox.add(message), tag -> {});
    return inbox;
  }

  void declare(Map<String, Object> arguments) throws IOException {
    receiver.queueDeclare(name, true, false, false, arguments);
  }

  void send(String body) throws IOException {
    sender.basicPublish("", name, true, MessageProperties.PERSISTENT_TEXT_PLAIN, body.getBytes());
  }

  void hello() throws Exception {
    declare(null);
    send("hello");
    show(consume(receiver, name, true).take());
  }

  void work() throws Exception {
    declare(Map.of("x-queue-type", "quorum"));
    for (var body : List.of("a", "b", "c")) send(body);
    sender.basicQos(1);
    receiver.basicQos(1);
    show(consume(sender, name, false).take());
    var inbox = consume(receiver, name, false);
    for (int i = 0; i < 2; i++) {
      receiver.basicAck(show(inbox.take()).getEnvelope().getDeliveryTag(), false);
    }
    sender.close();
    show(show(inbox.take()).getEnvelope().isRedeliver());
  }

  void route(String type, String patterns, String keys, int expected, int queues) throws Exception {
    sender.exchangeDeclare(name, type);
    var inboxes = new ArrayList<BlockingQueue<Delivery>>();
    while (inboxes.size() < queues) {
      var queue = receiver.queueDeclare().getQueue();
      for (var pattern : patterns.split(" ")) receiver.queueBind(queue, name, pattern);
      inboxes.add(consume(receiver, queue, true));
    }
    for (var key : keys.split(" ")) sender.basicPublish(name, key, null, key.getBytes());
    for (var inbox : inboxes) {
      for (int i = 0; i < expected; i++) show(inbox.take());
    }
  }

  void call(String replyTo) throws Exception {
    declare(null);
    var replies = consume(sender, replyTo, true);
    var sent = new AMQP.BasicProperties.Builder().replyTo(replyTo).correlationId("7").build();
    sender.basicPublish("", name, sent, "ping".getBytes());
    var request = consume(receiver, name, true).take();
    var asked = request.getProperties();
    var answer = new String(request.getBody()).toUpperCase(Locale.ROOT).getBytes();
    receiver.basicPublish("", asked.getReplyTo(), asked.builder().replyTo(null).build(), answer);
    show(show(replies.take()).getProperties().getCorrelationId());
  }

  void confirms() throws Exception {
    sender.confirmSelect();
    sender.addReturnListener(returned -> show(returned.getReplyCode()));
    send("early");
    sender.waitForConfirmsOrDie();
    declare(null);
    for (int i = 0; i < 500; i++) send("a");
    sender.waitForConfirmsOrDie();
    show(receiver.messageCount(name));
  }

  void deadLetter() throws Exception {
    declare(Map.of("x-dead-letter-exchange", ""));
    var inbox = consume(receiver, name, false);
    send("a");
    receiver.basicReject(inbox.take().getEnvelope().getDeliveryTag(), false);
    var headers = show(inbox.take()).getProperties().getHeaders();
    var death = (Map<?, ?>) ((List<?>) headers.get("x-death")).get(0);
    // Applications use these casts, so the fields must have exactly these types.
    show((LongString) death.get("reason"));
    show((Long) death.get("count"));
    Objects.requireNonNull((Date) death.get("time"));
  }

  void refusal() throws Exception {
    declare(null);
    try {
      declare(Map.of("x-max-length", 1));
    } catch (IOException error) {
      show(((AMQP.Channel.Close) receiver.getCloseReason().getReason()).getReplyCode());
    }
    show(receiver.getConnection().createChannel().messageCount(name));
  }
}
