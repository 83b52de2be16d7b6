import jakarta.jms.*;
import java.util.*;
import java.util.concurrent.*;

/** Sending to queues, receiving from them, and acknowledging. */
public class Queues extends Scenario {
  public void automaticModesRemoveMessages() throws Exception {
    for (int mode : List.of(AUTO, Session.DUPS_OK_ACKNOWLEDGE, NO_ACKNOWLEDGE)) {
      send(queue, "a b c");
      try (var connection = connect()) {
        expect(connection.createSession(mode).createConsumer(queue), "a b c");
      }
    }
    expectRemaining("");
  }

  public void acknowledgingCoversEarlierMessages() throws Exception {
    send(queue, "a b c");
    try (var connection = connect()) {
      var consumer = connection.createSession(CLIENT).createConsumer(queue);
      expect(consumer, "a b").acknowledge();
      expect(consumer, "c");
    }
    expectRemaining("c#2");
  }

  public void individualAcknowledgementCoversOneMessage() throws Exception {
    send(queue, "a b");
    try (var session = session(INDIVIDUAL)) {
      expect(session.createConsumer(queue), "a b").acknowledge();
    }
    var consumer = consumer(queue);
    equal("a", receive(consumer).getBody(String.class));
    equal(null, consumer.receiveNoWait());
  }

  public void acknowledgingWorksAfterTheConsumerIsClosed() throws Exception {
    send(queue, "a b");
    try (var session = session(CLIENT)) {
      var consumer = session.createConsumer(queue);
      var message = expect(consumer, "a");
      consumer.close();
      message.acknowledge();
    }
    expectRemaining("b");
  }

  public void recoverRedeliversInOrder() throws Exception {
    send(queue, "a b c");
    try (var session = session(CLIENT)) {
      var consumer = session.createConsumer(queue);
      expect(consumer, "a b");
      session.recover();
      expect(consumer, "a#2 b#2 c").acknowledge();
    }
    expectRemaining("");
  }

  public void theDeliveryCountGrowsAcrossConnections() throws Exception {
    send(queue, "a");
    for (var expected : List.of("a", "a#2", "a#3", "a#4")) {
      try (var connection = connect()) {
        expect(connection.createSession(CLIENT).createConsumer(queue), expected);
      }
    }
  }

  public void prefetchingDoesNotCountAsADelivery() throws Exception {
    send(queue, numbers(30));
    var session = session(AUTO);
    for (var word : numbers(30).split(" ")) {
      try (var consumer = session.createConsumer(queue)) {
        expect(consumer, word);
      }
    }
  }

  public void theRedeliveryPolicyRejectsAMessage() throws Exception {
    send(queue, "a");
    try (var session = session(CLIENT, "jms.redeliveryPolicy.maxRedeliveries=0", "jms.redeliveryPolicy.outcome=REJECTED")) {
      var consumer = session.createConsumer(queue);
      expect(consumer, "a");
      session.recover();
      send(queue, "b");
      expect(consumer, "b").acknowledge();
    }
    expectRemaining("");
  }

  public void receiveNoWaitFindsAStoredMessage() throws Exception {
    for (var option : List.of(NO_PREFETCH, "jms.prefetchPolicy.all=10")) {
      try (var consumer = consumer(queue, option)) {
        for (var word : numbers(3).split(" ")) {
          equal(null, consumer.receiveNoWait());
          equal(null, consumer.receive(10));
          send(queue, word);
          equal(word, show(consumer.receiveNoWait()));
        }
      }
    }
  }

  public void consumersWithoutPrefetchHoldNothing() throws Exception {
    var consumers = List.of(consumer(queue, NO_PREFETCH), consumer(queue, NO_PREFETCH));
    send(queue, numbers(6));
    for (int i = 0; i < 6; i++) expect(consumers.get(i % 2), "" + i);
  }

  public void prefetchDoesNotLimitUnacknowledgedMessages() throws Exception {
    send(session(AUTO, "jms.forceAsyncSend=true"), queue, numbers(50));
    expect(session(CLIENT, "jms.prefetchPolicy.all=2").createConsumer(queue), numbers(50));
  }

  public void aListenerThatThrowsGetsTheMessageAgain() throws Exception {
    var seen = new LinkedBlockingQueue<String>();
    var calls = new java.util.concurrent.atomic.AtomicInteger();
    consumer(queue).setMessageListener(message -> {
      seen.add(show(message));
      if (calls.incrementAndGet() < 3) throw new RuntimeException("The scenario fails on purpose.");
    });
    send(queue, "a");
    equal(List.of("a", "a", "a"), List.of(next(seen), next(seen), next(seen)));
    send(queue, "b");
    equal("b", next(seen));
  }

  public void asynchronousSendsCompleteInOrder() throws Exception {
    var done = new LinkedBlockingQueue<String>();
    var producer = sender().createProducer(queue);
    var words = numbers(2500);
    for (var word : words.split(" ")) {
      producer.send(sender().createTextMessage(word), reportTo(done, word));
    }
    for (var word : words.split(" ")) equal(word, next(done));
    expect(session(CLIENT).createConsumer(queue), words).acknowledge();
  }

  public void presettledSendsSurviveAnImmediateClose() throws Exception {
    try (var connection = connect("jms.presettlePolicy.presettleProducers=true")) {
      send(connection.createSession(), queue, numbers(20));
    }
    expect(consumer(queue), numbers(20));
  }

  public void anAnonymousProducerReachesQueuesAndTopics() throws Exception {
    var subscriber = consumer(topic);
    try (var context = factory().createContext()) {
      context.createProducer().send(queue, "a").send(topic, "b").send(queue, "c");
    }
    expect(subscriber, "b");
    expectRemaining("a c");
  }

  public void namesMayHaveUnusualCharacters() throws Exception {
    var odd = sender().createQueue("jms/Größe 100%:" + name);
    send(odd, "a");
    equal(odd, expect(consumer(odd), "a").getJMSDestination());
  }

  public void aGroupStaysWithOneConsumerUntilItLeaves() throws Exception {
    record Seen(MessageConsumer by, String text) {}
    var seen = new LinkedBlockingQueue<Seen>();
    for (var each : List.of(consumer(queue), consumer(queue))) {
      each.setMessageListener(message -> seen.add(new Seen(each, show(message))));
    }
    for (var group : List.of("a", "b", "c")) send(queue, "_0 _1 _2 _3".replace("_", group), "JMSXGroupID", group);
    var owners = new HashMap<Character, MessageConsumer>();
    var counts = new int[128];
    for (int i = 0; i < 12; i++) {
      var each = next(seen);
      char group = each.text.charAt(0);
      equal("" + group + counts[group]++, each.text);
      equal(owners.computeIfAbsent(group, key -> each.by), each.by);
    }
    owners.get('a').close();
    send(queue, "a4", "JMSXGroupID", "a");
    equal("a4", next(seen).text);
  }

  public void aDelayedMessageIsNeverEarlyAndBlocksNothing() throws Exception {
    for (var to : List.of(queue, topic)) {
      var consumer = consumer(to);
      var producer = sender().createProducer(to);
      for (long delayMs : List.of(3_600_000L, 400L)) {
        producer.setDeliveryDelay(delayMs);
        producer.send(sender().createTextMessage("" + delayMs));
      }
      var got = expect(consumer, "400");
      equal(got.getJMSTimestamp() + 400, got.getJMSDeliveryTime());
      equal(true, System.currentTimeMillis() >= got.getJMSDeliveryTime());
      equal(to, got.getJMSDestination());
    }
  }

  public void theBrokerDropsExpiredMessages() throws Exception {
    var producer = sender().createProducer(queue);
    for (long ttlMs : List.of(3_600_000L, 50L, 10_000_000_000L, 0L)) {
      producer.send(sender().createTextMessage("" + ttlMs), DeliveryMode.PERSISTENT, 4, ttlMs);
    }
    Thread.sleep(200);
    expect(consumer(queue, "jms.localMessageExpiry=false"), "3600000 10000000000 0");
  }

  public void anUndeliverableMessageGoesToAnotherConsumer() throws Exception {
    send(queue, "a");
    try (var session = session(TRANSACTED, "jms.redeliveryPolicy.maxRedeliveries=0")) {
      var consumer = session.createConsumer(queue);
      expect(consumer, "a");
      session.rollback();
      send(queue, "b");
      expect(consumer, "b");
      session.commit();
    }
    equal("a", receive(consumer(queue)).getBody(String.class));
  }

  public void waitingConsumersShareTheWork() throws Exception {
    var consumers = List.of(consumer(queue), consumer(queue), consumer(queue));
    for (var each : consumers) equal(null, each.receiveNoWait());
    send(queue, numbers(30));
    for (var each : consumers) receive(each);
  }

  public void nonPersistentSendsSurviveAnImmediateClose() throws Exception {
    try (var context = factory().createContext()) {
      var producer = context.createProducer().setDeliveryMode(DeliveryMode.NON_PERSISTENT);
      for (var word : numbers(200).split(" ")) producer.send(queue, word);
    }
    expect(consumer(queue), numbers(200));
  }

  public void aMessageMayExpireDuringItsDelay() throws Exception {
    var consumer = consumer(queue, "jms.localMessageExpiry=false");
    try (var context = factory().createContext()) {
      var producer = context.createProducer();
      producer.setDeliveryDelay(300).setTimeToLive(150).send(queue, "expired");
      producer.setDeliveryDelay(400).setTimeToLive(0).send(queue, "a");
    }
    expect(consumer, "a");
  }
}
