import jakarta.jms.*;
import java.util.*;

/** Plain, durable and shared subscriptions, selectors and client ids. */
public class Topics extends Scenario {
  public void everySubscriberGetsLaterMessages() throws Exception {
    send(topic, "early");
    var subscribers = List.of(consumer(topic), consumer(topic), consumer(topic, NO_PREFETCH));
    send(topic, "a b c");
    for (var each : subscribers) {
      expect(each, "a b c");
      equal(null, each.receiveNoWait());
    }
  }

  public void wildcardsMatchWords() throws Exception {
    var one = consumer(sender().createTopic(name + ".*"));
    var many = consumer(sender().createTopic(name + ".#"));
    for (var key : List.of("a.b", "c")) send(sender().createTopic(name + "." + key), key);
    equal(sender().createTopic(name + ".c"), expect(one, "c").getJMSDestination());
    expect(many, "a.b c");
  }

  public void aDurableSubscriptionCollectsMessages() throws Exception {
    try (var connection = identified()) {
      var consumer = connection.createSession(CLIENT).createDurableConsumer(topic, "s");
      send(topic, "a b");
      expect(consumer, "a").acknowledge();
      expect(consumer, "b");
    }
    send(topic, "c");
    var stranger = session(AUTO, "jms.clientID=other-" + name).createDurableConsumer(topic, "s");
    send(topic, "d");
    expect(identified().createSession().createDurableConsumer(topic, "s"), "b#2 c d");
    expect(stranger, "d");
  }

  public void changingADurableSubscriptionEmptiesIt() throws Exception {
    var session = identified().createSession();
    session.createDurableConsumer(topic, "s", "n > 0", false).close();
    send(topic, "old", "n", 2);
    try (var consumer = session.createDurableConsumer(topic, "s", "n > 1", false)) {
      for (int n : List.of(1, 2)) send(topic, "" + n, "n", n);
      expect(consumer, "2");
    }
    var other = session.createTopic(name + "-other");
    var consumer = session.createDurableConsumer(other, "s", "n > 1", false);
    send(topic, "old", "n", 2);
    send(other, "new", "n", 2);
    expect(consumer, "new");
  }

  public void unsubscribingRemovesADurableSubscription() throws Exception {
    try (var connection = identified()) {
      connection.createSession().createDurableConsumer(topic, "s");
    }
    send(topic, "old");
    var session = identified().createSession();
    session.unsubscribe("s");
    refused(InvalidDestinationException.class, () -> session.unsubscribe("s"));
    var consumer = session.createDurableConsumer(topic, "s");
    send(topic, "new");
    expect(consumer, "new");
  }

  void expectSharing(MessageConsumer first, MessageConsumer second) throws Exception {
    send(topic, "a b c left");
    expect(first, "a");
    expect(second, "b");
    first.close();
    expect(second, "c");
    second.close();
  }

  public void aSharedSubscriptionEndsWithItsLastConsumer() throws Exception {
    expectSharing(session(AUTO, NO_PREFETCH).createSharedConsumer(topic, name),
        session(AUTO, NO_PREFETCH).createSharedConsumer(topic, name));
    // Artemis removes the subscription in the background, even under a new consumer.
    waitUntil(() -> {
      send(topic, "old");
      try (var consumer = sender().createSharedConsumer(topic, name)) {
        send(topic, "new");
        var got = consumer.receive(1000);
        return got != null && show(got).equals("new") && consumer.receiveNoWait() == null;
      }
    });
  }

  public void aSharedDurableSubscriptionLastsUntilItIsRemoved() throws Exception {
    expectSharing(session(AUTO, NO_PREFETCH).createSharedDurableConsumer(topic, name),
        session(AUTO, NO_PREFETCH).createSharedDurableConsumer(topic, name));
    try (var consumer = session(AUTO).createSharedDurableConsumer(topic, name)) {
      expect(consumer, "left");
    }
    send(topic, "old");
    session(AUTO).unsubscribe(name);
    var consumer = session(AUTO).createSharedDurableConsumer(topic, name);
    send(topic, "new");
    expect(consumer, "new");
  }

  public void aClientIdHasItsOwnSharedSubscriptions() throws Exception {
    var global = session(AUTO).createSharedDurableConsumer(topic, name);
    var session = session(AUTO, NO_PREFETCH, "jms.clientID=" + name);
    var notDurable = session.createSharedConsumer(topic, name);
    expectSharing(session.createSharedDurableConsumer(topic, name), session.createSharedDurableConsumer(topic, name));
    session.unsubscribe(name);
    for (var each : List.of(global, notDurable)) expect(each, "a b c left");
  }

  public void aSubscriptionInUseCannotBeChanged() throws Exception {
    var consumer = session(AUTO).createSharedDurableConsumer(topic, name);
    refused(JMSException.class, () -> session(AUTO).createSharedDurableConsumer(topic, name, "n = 1"));
    send(topic, "a");
    expect(consumer, "a");
  }

  public void aClientIdHasOneConnectionAtATime() throws Exception {
    try (var first = identified()) {
      for (int node = 0; node < 3; node++) refused(InvalidClientIDException.class, this::identified);
      send(first.createSession(), topic, "a");
    }
    for (int i = 0; i < 6; i++) identified().close();
  }

  public void noLocalLeavesOutTheOwnConnection() throws Exception {
    for (var connection : List.of(connect(), identified())) {
      var session = connection.createSession();
      var consumers = new ArrayList<>(List.of(session.createConsumer(topic, null, true)));
      if (name.equals(connection.getClientID())) consumers.add(session.createDurableConsumer(topic, "s", null, true));
      var plain = session.createConsumer(topic);
      send(connection.createSession(), topic, "own");
      send(topic, "foreign");
      for (var each : consumers) expect(each, "foreign");
      expect(plain, "own foreign");
    }
  }

  static final String SELECTORS = """
      color = 'red'                          | a
      color <> 'red'                         | b
      NOT (color = 'red')                    | b
      color IS NULL                          | c
      color IN ('red', 'it''s_blue')         | a b
      color NOT IN ('red')                   | b
      color LIKE 'r_d'                       | a
      color like '%!_b%' escape '!'          | b
      Color = 'red'                          |
      n BETWEEN 2 AND 3                      | b c
      n NOT BETWEEN 2 AND 3                  | a
      -n * 2 + 1 < -3                        | c
      n = 2.0                                | b
      n = '2'                                |
      price > 1.5E0                          | b
      urgent                                 | a
      urgent = FALSE OR n = 3                | b c
      n = 1 OR n = 2 AND n = 3               | a
      JMSType = 'order'                      | c
      JMSCorrelationID = 'request-7'         | c
      JMSXGroupID = 'g'                      | b
      """;

  public void selectorsChooseMessages() throws Exception {
    var session = session(AUTO);
    var consumers = new LinkedHashMap<String, MessageConsumer>();
    for (var row : SELECTORS.split("\n")) {
      consumers.put(row, session.createConsumer(topic, "isLast = TRUE OR (" + row.split("\\|")[0] + ")"));
    }
    send(topic, "a", "color", "red", "n", (byte) 1, "price", 1.5f, "urgent", true);
    send(topic, "b", "color", "it's_blue", "n", 2L, "price", 2.5, "urgent", false, "JMSXGroupID", "g");
    var message = sender().createTextMessage("c");
    message.setIntProperty("n", 3);
    message.setJMSType("order");
    message.setJMSCorrelationID("request-7");
    sender().createProducer(topic).send(message);
    send(topic, "end", "isLast", true);
    var wrong = new ArrayList<String>();
    for (var row : consumers.keySet()) {
      var seen = "|";
      for (String text; !(text = show(receive(consumers.get(row)))).equals("end"); ) seen += " " + text;
      if (!row.endsWith(seen)) wrong.add(row + " selected " + seen);
    }
    equal(List.of(), wrong);
  }

  public void theBrokerRefusesAMalformedSelector() throws Exception {
    var session = session(AUTO, "jms.validateSelector=false");
    refused(JMSException.class, () -> session.createConsumer(topic, "color = = 3"));
    send(session, topic, "a");
  }

  public void aDurableSubscriptionDropsExpiredMessages() throws Exception {
    var session = session(AUTO, "jms.localMessageExpiry=false");
    session.createSharedDurableConsumer(topic, name).close();
    sender().createProducer(topic).send(sender().createTextMessage("old"), DeliveryMode.PERSISTENT, 4, 50);
    send(topic, "new");
    Thread.sleep(200);
    expect(session.createSharedDurableConsumer(topic, name), "new");
  }
}
