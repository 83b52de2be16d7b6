import jakarta.jms.*;
import java.util.List;

/** Each scenario states what both brokers do where they differ. The manual lists these cases. */
public class Differences extends Scenario {
  /** Checks that streamlog refuses the step with a reason, and that the session stays usable. */
  void onlyArtemis(String reason, Step step) throws Exception {
    if (isArtemis) {
      step.run();
    } else {
      var message = refused(JMSException.class, step);
      if (!message.contains(reason)) equal(reason, message);
    }
    send(topic, "a");
  }

  public void selectorsOnQueues() throws Exception {
    onlyArtemis("selector", () -> sender().createConsumer(queue, "n = 1"));
  }

  public void browsers() throws Exception {
    send(queue, "a");
    onlyArtemis("brows", () -> equal(true, sender().createBrowser(queue).getEnumeration().hasMoreElements()));
    expectRemaining("a");
  }

  public void veryLargeMessages() throws Exception {
    var producer = sender().createProducer(queue);
    onlyArtemis("bytes", () -> producer.send(sender().createTextMessage("x".repeat(17_000_000))));
    producer.send(sender().createMessage());
  }

  public void veryLargeProperties() throws Exception {
    onlyArtemis("bytes", () -> send(queue, "a", "note", "x".repeat(200_000)));
  }

  /** JMS allows these selectors, but with Artemis they match no message that came over AMQP. */
  public void selectorsOnHeaders() throws Exception {
    for (var selector : List.of("JMSPriority = 4", "JMSDeliveryMode = 'PERSISTENT'",
        "JMSTimestamp > 1600000000000", "JMSMessageID LIKE 'ID:%'")) {
      var consumer = sender().createConsumer(topic, "isLast = TRUE OR " + selector);
      send(topic, "a");
      send(topic, "end", "isLast", true);
      equal(selector + (isArtemis ? ": end" : ": a"), selector + ": " + show(receive(consumer)));
    }
  }

  /** JMS calls this an error. */
  public void removingASubscriptionThatIsInUse() throws Exception {
    var consumer = session(AUTO).createSharedDurableConsumer(topic, name);
    onlyArtemis("consumer", () -> sender().unsubscribe(name));
    if (!isArtemis) expect(consumer, "a");
  }

  public void priorities() throws Exception {
    var producer = sender().createProducer(queue);
    for (int each : List.of(1, 9)) producer.send(sender().createTextMessage("" + each), DeliveryMode.PERSISTENT, each, 0);
    expect(consumer(queue), isArtemis ? "9 1" : "1 9");
  }

  public void namesThatBeginWithASlash() throws Exception {
    onlyArtemis("/queue/NAME", () -> send(sender().createQueue("/jms/" + name), "a"));
  }

  public void endingAGroup() throws Exception {
    var owner = consumer(queue, NO_PREFETCH);
    send(queue, "a", "JMSXGroupID", "g", "JMSXGroupSeq", -1);
    expect(owner, "a");
    send(queue, "b", "JMSXGroupID", "g");
    send(queue, "c");
    expect(consumer(queue, NO_PREFETCH), isArtemis ? "b" : "c");
  }

  public void duplicateDetection() throws Exception {
    send(queue, "a b", "_AMQ_DUPL_ID", "7");
    expectRemaining(isArtemis ? "a" : "a b");
  }

  public void theLimitOfDeliveries() throws Exception {
    send(queue, "a");
    var session = session(TRANSACTED);
    var consumer = session.createConsumer(queue);
    int deliveries = 0;
    for (; deliveries < 30 && consumer.receiveNoWait() != null; deliveries++) session.rollback();
    equal(isArtemis ? 10 : 30, deliveries);
  }

  public void aSubscriberThatJoinsDuringADelay() throws Exception {
    var producer = sender().createProducer(topic);
    producer.setDeliveryDelay(700);
    var first = sender().createTextMessage("before");
    producer.send(first);
    var consumer = consumer(topic);
    boolean isInTime = System.currentTimeMillis() < first.getJMSDeliveryTime();
    producer.send(sender().createTextMessage("after"));
    if (isInTime) expect(consumer, isArtemis ? "after" : "before after");
  }

  public void fullyQualifiedQueueNames() throws Exception {
    onlyArtemis("::", () -> sender().createConsumer(sender().createTopic(name + "::q")));
  }
}
