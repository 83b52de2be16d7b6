import jakarta.jms.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;

/** Clients on every node send and receive while test_jms_failover.py kills one. */
public class Failover extends Scenario {
  private final Set<String> confirmed = ConcurrentHashMap.newKeySet();
  private final List<Set<String>> received = new ArrayList<>(), copies = new ArrayList<>();
  private final List<Destination> copyQueues = new ArrayList<>();
  private final List<AtomicInteger> rounds = new ArrayList<>();
  private final List<Future<?>> senders = new ArrayList<>(), relays = new ArrayList<>();
  private final Set<String> errors = ConcurrentHashMap.newKeySet();
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private volatile boolean isSending = true, isRelaying = true;

  /**
   * Senders fill a queue, and transactions move its messages to a topic with durable subscribers.
   * Transacted senders also copy each message to three more queues. It must reach all or none.
   */
  public void nothingConfirmedIsLost() throws Exception {
    var nodes = new ArrayList<>(urls);
    urls = new ArrayList<>();
    for (int i = 0; i < nodes.size(); i++) {
      urls.add("failover:(" + String.join(",", nodes) + ")?failover.maxReconnectDelay=500");
      Collections.rotate(nodes, -1);
    }
    try {
      for (var node : nodes) subscribe();
      for (var node : nodes) addCopyQueue();
      for (var node : nodes) relay();
      for (int mode : List.of(AUTO, TRANSACTED, TRANSACTED, TRANSACTED)) {
        for (var node : nodes) produce(mode);
      }
      waitForProgress();
      handOver(queue.getQueueName());
      waitForProgress();
      isSending = false;
      for (var each : senders) each.get();
      waitUntil(() -> received.stream().allMatch(each -> each.containsAll(confirmed)));
      waitUntil(() -> {
        var committed = new HashSet<>(received.get(0));
        committed.removeIf(text -> !text.startsWith(TRANSACTED + ":"));
        return copies.stream().allMatch(committed::equals);
      });
      isRelaying = false;
      for (var each : relays) each.get();
      for (var each : received) equal(false, each.contains("dropped"));
      equal(Set.of(), errors);
    } catch (AssertionError failure) {
      var sizes = received.stream().map(Set::size).toList() + ", copies " + copies.stream().map(Set::size).toList();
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

  static Set<String> collect(MessageConsumer consumer) throws JMSException {
    Set<String> texts = ConcurrentHashMap.newKeySet();
    consumer.setMessageListener(message -> texts.add(show(message).split("#")[0]));
    return texts;
  }

  void subscribe() throws JMSException {
    received.add(collect(session(AUTO, "jms.clientID=reader-" + received.size()).createDurableConsumer(topic, "s")));
  }

  void addCopyQueue() throws JMSException {
    var added = new org.apache.qpid.jms.JmsQueue(name + "-copy-" + copies.size());
    copyQueues.add(added);
    copies.add(collect(consumer(added)));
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
    var copier = session.createProducer(null);
    var count = new AtomicInteger();
    rounds.add(count);
    senders.add(repeat(() -> isSending, () -> {
      if (mode == TRANSACTED) {
        producer.send(session.createTextMessage("dropped"));
        session.rollback();
      }
      var text = mode + ":" + UUID.randomUUID();
      producer.send(session.createTextMessage(text));
      if (mode == TRANSACTED) {
        for (var to : copyQueues) copier.send(to, session.createTextMessage(text));
        session.commit();
      }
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
    for (var each : rounds) waitUntil(() -> each.get() >= before.get(rounds.indexOf(each)) + 15);
  }
}
