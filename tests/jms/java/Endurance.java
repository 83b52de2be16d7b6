import jakarta.jms.*;

/** The scenarios that take many seconds. */
public class Endurance extends Scenario {
  public void anIdleConnectionKeepsItsMessagesAndItsTransaction() throws Exception {
    send(queue, "a");
    try (var session = session(TRANSACTED, "amqp.idleTimeout=20000")) {
      expect(session.createConsumer(queue), "a");
      send(session, queue, "b");
      try (var rival = consumer(queue)) {
        equal(null, rival.receive(70_000));
      }
      session.commit();
    }
    expectRemaining("b");
  }

  /** Prints rough rates of persistent messages of 1,000 bytes. The first round warms up the JVMs. */
  public void rates() throws Exception {
    var message = sender().createTextMessage("x".repeat(1000));
    var single = sender().createProducer(queue);
    var pipelined = session(AUTO);
    var transacted = session(TRANSACTED);
    var streaming = pipelined.createProducer(queue);
    var batching = transacted.createProducer(queue);
    for (int round = 0; round < 2; round++) {
      measure("sends, one at a time", 500, () -> { for (int i = 0; i < 500; i++) single.send(message); });
      measure("sends, 100 in a transaction", 5000, () -> {
        for (int i = 1; i <= 5000; i++) {
          batching.send(message);
          if (i % 100 == 0) transacted.commit();
        }
      });
      measure("asynchronous sends", 10_000, () -> {
        var done = new java.util.concurrent.LinkedBlockingQueue<String>();
        for (int i = 0; i < 10_000; i++) streaming.send(pipelined.createTextMessage(message.getText()), reportTo(done, "sent"));
        for (int i = 0; i < 10_000; i++) equal("sent", next(done));
      });
      measure("receives", 15_500, () -> {
        try (var consumer = consumer(queue)) {
          for (int i = 0; i < 15_500; i++) receive(consumer);
        }
      });
    }
    expectRemaining("");
  }

  static void measure(String what, int count, Step step) throws Exception {
    long start = System.nanoTime();
    step.run();
    handOver(what + ": " + count * 1_000_000_000L / (System.nanoTime() - start) + " messages/s");
  }
}
