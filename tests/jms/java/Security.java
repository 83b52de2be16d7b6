import jakarta.jms.*;
import java.util.List;

/** TLS, logins and permissions. The URL has the login of the restricted user in brokers.py. */
public class Security extends Scenario {
  List<Destination> destinations(String prefix) throws JMSException {
    return List.of(sender().createQueue(prefix + name + "-queue"), sender().createTopic(prefix + name));
  }

  public void aRestrictedUserCanSendAndSubscribe() throws Exception {
    var session = identified().createSession(TRANSACTED);
    var consumers = List.of(session.createConsumer(queue), session.createConsumer(topic),
        session.createDurableConsumer(topic, "s"), session.createSharedConsumer(topic, "t"));
    try (var context = factory().createContext()) {
      context.createProducer().send(queue, "a").send(topic, "a").setDeliveryDelay(200).send(queue, "b").send(topic, "b");
    }
    for (var each : consumers) {
      expect(each, "a b");
      session.commit();
      each.close();
    }
    session.unsubscribe("s");
  }

  public void aWrongLoginIsRefused() throws Exception {
    for (var user : List.of("shop", "nobody")) {
      refused(JMSSecurityException.class, () -> start(factory().createConnection(user, "wrong")));
    }
  }

  public void receivingNeedsPermission() throws Exception {
    for (var from : destinations("forbidden.")) refused(JMSSecurityException.class, () -> sender().createConsumer(from));
    send(topic, "a");
  }

  public void sendingNeedsPermission() throws Exception {
    var anonymous = sender().createProducer(null);
    for (var to : destinations("read-only.")) {
      var consumer = consumer(to);
      refused(JMSSecurityException.class, () -> send(to, "a"));
      refused(JMSSecurityException.class, () -> anonymous.send(to, sender().createMessage()));
      equal(null, consumer.receiveNoWait());
    }
    anonymous.send(topic, sender().createMessage());
  }

  /** The brokers differ here: streamlog needs an ACL only for temporary topics. */
  public void permissionsForTemporaryDestinations() throws Exception {
    if (isArtemis) {
      refused(JMSSecurityException.class, () -> sender().createTemporaryQueue());
      return;
    }
    var session = session(AUTO);
    for (var to : List.of(session.createTemporaryQueue(), session.createTemporaryTopic())) {
      var consumer = session.createConsumer(to);
      send(to, "a");
      expect(consumer, "a");
    }
  }

  public void aTransactionWithAForbiddenMessageFails() throws Exception {
    var session = session(TRANSACTED);
    var producer = session.createProducer(null);
    var forbidden = destinations("read-only.").get(0);
    producer.send(queue, session.createTextMessage("dropped"));
    refused(JMSException.class, () -> {
      producer.send(forbidden, session.createMessage());
      session.commit();
    });
    session.rollback();
    send(session, queue, "a");
    session.commit();
    expectRemaining("a");
  }
}
