import jakarta.jms.*;

/** Local transactions. */
public class Transactions extends Scenario {
  public void sendsTakeEffectAtTheCommit() throws Exception {
    var connection = connect();
    var session = connection.createSession(TRANSACTED);
    var neighbor = connection.createSession(TRANSACTED);
    session.commit();
    session.rollback();
    send(session, queue, "dropped");
    send(neighbor, queue, "first");
    session.rollback();
    send(session, queue, "a b");
    neighbor.commit();
    expectRemaining("first");
    session.commit();
    expectRemaining("a b");
  }

  public void aRollbackRedeliversInOrder() throws Exception {
    for (var from : java.util.List.of(queue, topic)) {
      try (var session = session(TRANSACTED)) {
        var consumer = session.createConsumer(from);
        send(from, "a b c");
        expect(consumer, "a b");
        session.rollback();
        expect(consumer, "a#2");
        session.rollback();
        expect(consumer, "a#3 b#2 c");
        session.commit();
      }
    }
    expectRemaining("");
  }

  public void receivingAndSendingCommitTogether() throws Exception {
    var subscriber = consumer(topic);
    send(queue, "a");
    try (var session = session(TRANSACTED)) {
      var consumer = session.createConsumer(queue);
      expect(consumer, "a");
      send(session, topic, "dropped");
      session.rollback();
      expect(consumer, "a#2");
      consumer.close();
      send(session, topic, "b");
      session.createProducer(null).send(queue, session.createTextMessage("c"));
      session.commit();
    }
    expect(subscriber, "b");
    expectRemaining("c");
  }

  public void closingRollsBack() throws Exception {
    send(queue, "a");
    try (var session = session(TRANSACTED)) {
      expect(session.createConsumer(queue), "a");
      send(session, queue, "dropped");
    }
    try (var connection = connect()) {
      var session = connection.createSession(TRANSACTED);
      expect(session.createConsumer(queue), "a#2");
      send(session, queue, "dropped");
    }
    expectRemaining("a#3");
  }

  public void aTransactionMayExceedTheCredit() throws Exception {
    try (var session = session(TRANSACTED)) {
      send(session, queue, numbers(2500));
      session.commit();
      expect(session.createConsumer(queue), numbers(2500));
      session.commit();
    }
    expectRemaining("");
  }

  public void aTransactionMayReceiveSeveralMessagesOfAGroup() throws Exception {
    send(queue, "a b c", "JMSXGroupID", "g");
    var session = session(TRANSACTED);
    var consumer = session.createConsumer(queue);
    expect(consumer, "a b");
    session.rollback();
    expect(consumer, "a#2 b#2 c");
  }

  public void aCommittedMessageKeepsItsDelay() throws Exception {
    try (var context = factory().createContext(TRANSACTED)) {
      context.createProducer().setDeliveryDelay(3_600_000).send(queue, "late").setDeliveryDelay(100).send(queue, "soon");
      context.commit();
    }
    expect(consumer(queue), "soon");
  }
}
