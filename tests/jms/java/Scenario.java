import jakarta.jms.*;
import jakarta.jms.Queue;
import java.util.*;
import java.util.concurrent.*;
import org.apache.qpid.jms.*;

/** The base of all scenarios. Each public method of a subclass is one, and gets a new instance. */
public abstract class Scenario {
  static final long WAIT_MS = Long.getLong("wait.ms");
  static final int AUTO = Session.AUTO_ACKNOWLEDGE, CLIENT = Session.CLIENT_ACKNOWLEDGE;
  static final int TRANSACTED = Session.SESSION_TRANSACTED;
  /** Qpid JMS adds these two modes to the standard ones. */
  static final int NO_ACKNOWLEDGE = 100, INDIVIDUAL = 101;
  static final String NO_PREFETCH = "jms.prefetchPolicy.all=0";
  private static final Scanner INPUT = new Scanner(System.in);

  final String name = "allowed." + UUID.randomUUID();
  final Queue queue = new JmsQueue(name + "-queue");
  final Topic topic = new JmsTopic(name);
  boolean isArtemis;
  List<String> urls;
  private final List<Connection> connections = new ArrayList<>();
  private int turn;
  private Session sender;

  /** Answers each line `CLASS METHOD BROKER URL...` with one line, which is "ok" or a stack trace. */
  public static void main(String[] arguments) throws Exception {
    while (INPUT.hasNextLine()) {
      var words = List.of(INPUT.nextLine().split(" "));
      var scenario = (Scenario) Class.forName(words.get(0)).getConstructor().newInstance();
      scenario.isArtemis = words.get(2).equals("artemis");
      scenario.urls = words.subList(3, words.size());
      System.out.println(scenario.run(words.get(1)));
    }
  }

  private String run(String method) throws Exception {
    try (AutoCloseable closer = () -> { for (var each : connections) each.close(); }) {
      getClass().getMethod(method).invoke(this);
      return "ok";
    } catch (Exception failure) {
      var trace = new java.io.StringWriter();
      Objects.requireNonNullElse(failure.getCause(), failure).printStackTrace(new java.io.PrintWriter(trace));
      return trace.toString().replace('\n', '\f');
    }
  }

  /** Lets the Python test take a step, and returns when it has. */
  static void handOver(String message) {
    System.out.println("> " + message);
    INPUT.nextLine();
  }

  /** Returns a factory for the next node. The options are those of a URL. */
  JmsConnectionFactory factory(String... options) {
    var url = urls.get(turn++ % urls.size());
    for (var option : options) url += (url.contains("?") ? "&" : "?") + option;
    var factory = new JmsConnectionFactory(url);
    factory.setConnectTimeout(WAIT_MS);
    factory.setRequestTimeout(WAIT_MS);
    factory.setSendTimeout(WAIT_MS);
    factory.setCloseTimeout(WAIT_MS);
    return factory;
  }

  Connection start(Connection connection) throws JMSException {
    connections.add(connection);
    connection.start();
    return connection;
  }

  Connection connect(String... options) throws JMSException {
    return start(factory(options).createConnection());
  }

  /** Connects with the scenario's client id. */
  Connection identified() throws JMSException {
    return connect("jms.clientID=" + name);
  }

  Session session(int mode, String... options) throws JMSException {
    return connect(options).createSession(mode);
  }

  MessageConsumer consumer(Destination from, String... options) throws JMSException {
    return session(AUTO, options).createConsumer(from);
  }

  Session sender() throws JMSException {
    return sender == null ? sender = session(AUTO) : sender;
  }

  /** Sends each word as a text message. The properties are alternating names and values. */
  void send(Destination to, String words, Object... properties) throws JMSException {
    send(sender(), to, words, properties);
  }

  static void send(Session session, Destination to, String words, Object... properties) throws JMSException {
    try (var producer = session.createProducer(to)) {
      for (var word : words.split(" ")) {
        var message = session.createTextMessage(word);
        for (int i = 0; i < properties.length; i += 2) {
          message.setObjectProperty((String) properties[i], properties[i + 1]);
        }
        producer.send(message);
      }
    }
  }

  static CompletionListener reportTo(BlockingQueue<String> done, String word) {
    return new CompletionListener() {
      @Override public void onCompletion(Message message) { done.add(word); }
      @Override public void onException(Message message, Exception failure) { done.add("" + failure); }
    };
  }

  static Message receive(MessageConsumer consumer) throws JMSException {
    return Objects.requireNonNull(consumer.receive(WAIT_MS), "No message has arrived.");
  }

  static <T> T next(BlockingQueue<T> events) throws InterruptedException {
    return Objects.requireNonNull(events.poll(WAIT_MS, TimeUnit.MILLISECONDS), "Nothing has happened.");
  }

  /** Returns a message's text. A redelivered one also shows its delivery count, as in "a#2". */
  static String show(Message message) {
    try {
      int count = message.getIntProperty("JMSXDeliveryCount");
      equal(count > 1, message.getJMSRedelivered());
      return message.getBody(String.class) + (count > 1 ? "#" + count : "");
    } catch (JMSException failure) {
      throw new AssertionError(failure);
    }
  }

  /** Checks the next messages in the notation of `show`, and returns the last one. */
  static Message expect(MessageConsumer consumer, String words) throws JMSException {
    var seen = new ArrayList<String>();
    Message last = null;
    for (int left = words.split(" ").length; left > 0 && (last = consumer.receive(WAIT_MS)) != null; left--) {
      seen.add(show(last));
    }
    equal(words, String.join(" ", seen));
    return last;
  }

  /** Checks that a new consumer of the queue gets exactly these messages. */
  void expectRemaining(String words) throws JMSException {
    send(queue, "end");
    try (var consumer = consumer(queue)) {
      expect(consumer, (words + " end").strip());
    }
  }

  static void equal(Object expected, Object actual) {
    if (!Objects.deepEquals(expected, actual)) {
      throw new AssertionError("Expected <" + expected + ">, but got <" + actual + ">.");
    }
  }

  interface Step {
    void run() throws Exception;
  }

  /** Checks that the step throws this kind of exception, and returns its message. */
  static String refused(Class<? extends Exception> kind, Step step) {
    try {
      step.run();
    } catch (Exception failure) {
      boolean isTimeout = failure instanceof JmsOperationTimedOutException;
      if (kind.isInstance(failure) && !isTimeout) return failure.getMessage();
      throw new AssertionError("Expected " + kind + ", but got " + failure, failure);
    }
    throw new AssertionError("Expected " + kind + ", but the step succeeded.");
  }

  static void waitUntil(Callable<Boolean> condition) throws Exception {
    long end = System.currentTimeMillis() + WAIT_MS;
    while (!condition.call()) {
      if (System.currentTimeMillis() > end) throw new AssertionError("The condition is still false.");
      Thread.sleep(10);
    }
  }

  static String numbers(int count) {
    return String.join(" ", java.util.stream.IntStream.range(0, count).mapToObj(String::valueOf).toList());
  }
}
