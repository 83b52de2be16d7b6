import jakarta.jms.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;

/** Clients on every node send and receive while test_jms_failover.py kills one. */
public class Failover extends Scenario {
  private final Set<String> confirmed = ConcurrentHashMap.newKeySet();
  private final List<Set<String>> received = new ArrayList<>();
  private final List<AtomicInteger> rounds = new ArrayList<>();
  private final List<Future<?>> senders = new ArrayList<>(), relays = new ArrayList<>();
  private final Set<String> errors = ConcurrentHashMap.newKeySet();
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private volatile boolean isSending = true, isRelaying = true;

  /** Senders fill a queue, and transactions move its messages to a topic with durable subscribers. */
  public void nothingConfirmedIsLost() throws Exception {
    var nodes = new ArrayList<>(urls);
    urls = new ArrayList<>();
    for (int i = 0; i < nodes.size(); i++) {
      urls.add("failover:(" + String.join(",", nodes) + ")?failover.maxReconnectDelay=500");
      Collections.rotate(nodes, -1);
    }
    try {
      for (var node : nodes) subscribe();
      for (var node : nodes) relay();
      for (int mode : List.of(AUTO, TRANSACTED)) for (var node : nodes) produce(mode);
      waitForProgress();
      handOver(queue.getQueueName());
      waitForProgress();
      isSending = false;
      for (var each : senders) each.get();
      waitUntil(() -> received.stream().allMatch(each -> each.containsAll(confirmed)));
      isRelaying = false;
      for (var each : relays) each.get();
      for (var each : received) equal(false, each.contains("dropped"));
      equal(Set.of(), errors);
    } catch (AssertionError failure) {
      var sizes = received.stream().map(Set::size).toList();
      throw new AssertionError("Confirmed " + confirmed.size() + " in " + rounds + " rounds, received " + sizes + ", errors " + errors, failure);
    } finally {
      isSending = isRelaying = false;
      threads.shutdown();
    }
  }

  @Override
  Connection start(Connection connection) throws JMSException {
    connection.setExceptionListener(failure -> errors.add("" + failure));
    return super.start(connection);
  }

  void subscribe() throws JMSException {
    Set<String> texts = ConcurrentHashMap.newKeySet();
    received.add(texts);
    session(AUTO, "jms.clientID=reader-" + received.size()).createDurableConsumer(topic, "s")
        .setMessageListener(message -> texts.add(show(message).split("#")[0]));
  }

  void relay() throws JMSException {
    var session = session(TRANSACTED, "jms.prefetchPolicy.all=20");
    var consumer = session.createConsumer(queue);
    var producer = session.createProducer(topic);
    relays.add(repeat(() -> isRelaying, () -> {
      Message message;
      for (int i = 0; i < 20 && (message = consumer.receive(50)) != null; i++) producer.send(message);
      session.commit();
    }));
  }

  void produce(int mode) throws JMSException {
    var session = session(mode);
    var producer = session.createProducer(queue);
    var count = new AtomicInteger();
    rounds.add(count);
    senders.add(repeat(() -> isSending, () -> {
      if (mode == TRANSACTED) {
        producer.send(session.createTextMessage("dropped"));
        session.rollback();
      }
      var text = UUID.randomUUID().toString();
      producer.send(session.createTextMessage(text));
      if (mode == TRANSACTED) session.commit();
      confirmed.add(text);
      count.incrementAndGet();
    }));
  }

  Future<?> repeat(Callable<Boolean> isWanted, Step step) {
    return threads.submit(() -> {
      while (isWanted.call()) {
        try {
          step.run();
        } catch (TransactionRolledBackException expected) {
          // A transaction does not survive a reconnection.
        } catch (JMSException failure) {
          errors.add("" + failure);
          break;
        }
      }
      return null;
    });
  }

  void waitForProgress() throws Exception {
    var before = rounds.stream().map(AtomicInteger::get).toList();
    for (var each : rounds) waitUntil(() -> each.get() >= before.get(rounds.indexOf(each)) + 30);
  }
}
