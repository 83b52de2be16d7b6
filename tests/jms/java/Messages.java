import jakarta.jms.*;
import java.util.*;

/** A message arrives as it was sent, through a queue and through a topic. */
public class Messages extends Scenario {
  static final Map<String, Object> VALUES = Map.of(
      "aBoolean", true, "aByte", (byte) -7, "aShort", (short) 300, "anInt", 7, "aLong", 7L,
      "theLeast", Long.MIN_VALUE, "aFloat", 0.1f, "aDouble", 0.1, "aString", "21 °C 🌡", "empty", "");
  private final Map<Destination, MessageConsumer> consumers = new HashMap<>();

  interface Check<T> {
    void on(T received) throws Exception;
  }

  @SuppressWarnings("unchecked")
  <T extends Message> void carry(T message, Check<T> check) throws Exception {
    for (var to : List.of(queue, topic)) {
      if (!consumers.containsKey(to)) consumers.put(to, consumer(to));
      sender().createProducer(to).send(message, message.getJMSDeliveryMode(), message.getJMSPriority(), 3_600_000);
      var got = receive(consumers.get(to));
      equal(message.getClass(), got.getClass());
      equal(headers(message), headers(got));
      check.on((T) got);
    }
  }

  static List<Object> headers(Message m) throws JMSException {
    return Arrays.asList(m.getJMSMessageID(), m.getJMSCorrelationID(), m.getJMSDestination(),
        m.getJMSReplyTo(), m.getJMSType(), m.getJMSPriority(), m.getJMSDeliveryMode(),
        m.getJMSTimestamp(), m.getJMSExpiration(), m.getJMSDeliveryTime(), m.getJMSRedelivered(),
        new TreeSet<Object>(Collections.list((Enumeration<?>) m.getPropertyNames())));
  }

  public void everyTypeKeepsItsBody() throws Exception {
    for (var text : Arrays.asList("21 °C 🌡\0", "", null)) {
      carry(sender().createTextMessage(text), got -> equal(text, got.getText()));
    }
    var bytes = sender().createBytesMessage();
    bytes.writeBytes(new byte[] {0, -1, 83});
    carry(bytes, got -> equal(new byte[] {0, -1, 83}, got.getBody(byte[].class)));
    var map = sender().createMapMessage();
    var stream = sender().createStreamMessage();
    var values = new ArrayList<>(VALUES.values());
    values.addAll(Arrays.asList('é', new byte[] {1, 2}, null));
    for (var value : values) {
      map.setObject("k" + values.indexOf(value), value);
      stream.writeObject(value);
    }
    carry(map, got -> { for (var value : values) equal(value, got.getObject("k" + values.indexOf(value))); });
    carry(stream, got -> { for (var value : values) equal(value, got.readObject()); });
    for (boolean isAmqpEncoded : List.of(false, true)) {
      var object = sender().createObjectMessage(new HashMap<>(VALUES));
      object.setBooleanProperty("JMS_AMQP_TYPED_ENCODING", isAmqpEncoded);
      carry(object, got -> equal(VALUES, got.getObject()));
    }
    for (var empty : List.of(sender().createMessage(), sender().createBytesMessage(),
        sender().createMapMessage(), sender().createObjectMessage())) {
      carry(empty, got -> equal(null, got.getBody(Object.class)));
    }
  }

  public void propertiesKeepTheirTypes() throws Exception {
    var values = new HashMap<>(VALUES);
    values.putAll(Map.of("JMSXGroupID", "g", "JMSXGroupSeq", 3, "notANumber", Double.NaN,
        "n".repeat(300), "v".repeat(5000), "CC", "somebody", "BCC", "nobody"));
    values.put("nothing", null);
    var message = sender().createMessage();
    for (var key : values.keySet()) message.setObjectProperty(key, values.get(key));
    carry(message, got -> { for (var key : values.keySet()) equal(values.get(key), got.getObjectProperty(key)); });
  }

  public void headersAreKept() throws Exception {
    var message = sender().createMessage();
    message.setJMSType("order");
    for (var to : List.of(queue, topic, sender().createTemporaryQueue(), sender().createTemporaryTopic())) {
      message.setJMSReplyTo(to);
      carry(message, got -> equal(to.getClass(), got.getJMSReplyTo().getClass()));
    }
    for (var id : List.of("plain", "ID:text", "ID:AMQP_ULONG:7", "ID:AMQP_BINARY:00FF",
        "ID:AMQP_UUID:" + UUID.randomUUID(), "long".repeat(100))) {
      message.setJMSCorrelationID(id);
      carry(message, got -> equal(id, got.getJMSCorrelationID()));
    }
    message.setJMSDeliveryMode(DeliveryMode.NON_PERSISTENT);
    for (int priority : List.of(0, 4, 9)) {
      message.setJMSPriority(priority);
      carry(message, got -> equal(priority, got.getJMSPriority()));
    }
  }

  public void largeMessagesCrossSmallFrames() throws Exception {
    var body = new byte[900_000];
    new Random(1).nextBytes(body);
    var message = sender().createBytesMessage();
    message.writeBytes(body);
    consumers.put(queue, consumer(queue, "amqp.maxFrameSize=4096"));
    carry(message, got -> equal(body, got.getBody(byte[].class)));
  }

  public void aReceivedMessageCanBeForwarded() throws Exception {
    send(queue, "a", "color", "red");
    consumers.put(queue, consumer(queue));
    carry(receive(consumers.get(queue)), got -> equal("red", got.getStringProperty("color")));
  }
}
