import jakarta.jms.*;
import java.util.List;

/** Temporary queues and topics. */
public class Temporary extends Scenario {
  public void repliesReachTheRequester() throws Exception {
    var server = session(AUTO);
    var requests = server.createConsumer(queue);
    for (var to : List.of(sender().createTemporaryQueue(), sender().createTemporaryTopic())) {
      var replies = sender().createConsumer(to);
      var request = sender().createTextMessage("ping");
      request.setJMSReplyTo(to);
      sender().createProducer(queue).send(request);
      var got = expect(requests, "ping");
      var reply = server.createTextMessage("pong");
      reply.setJMSCorrelationID(got.getJMSMessageID());
      server.createProducer(got.getJMSReplyTo()).send(reply);
      server.createProducer(null).send(got.getJMSReplyTo(), reply);
      equal(request.getJMSMessageID(), expect(replies, "pong pong").getJMSCorrelationID());
    }
  }

  public void aQueueOutlivesItsSessionAndItsConsumers() throws Exception {
    var connection = connect();
    var session = connection.createSession();
    var temporary = session.createTemporaryQueue();
    session.createConsumer(temporary).close();
    session.close();
    send(temporary, "a");
    expect(connection.createSession().createConsumer(temporary), "a");
  }

  public void aTopicReachesEverySubscriber() throws Exception {
    var session = session(AUTO);
    var temporary = session.createTemporaryTopic();
    send(temporary, "early");
    var all = session.createConsumer(temporary);
    var some = session.createConsumer(temporary, "n = 2");
    for (int n : List.of(1, 2)) send(temporary, "" + n, "n", n);
    expect(all, "1 2");
    expect(some, "2");
  }

  public void aLateReplyDoesNotFailTheResponder() throws Exception {
    try (var context = factory().createContext()) {
      var deleted = context.createTemporaryQueue();
      for (var to : List.of(deleted, context.createTemporaryQueue(), context.createTemporaryTopic())) {
        context.createProducer().setJMSReplyTo(to).send(queue, "ping");
      }
      deleted.delete();
    }
    try (var server = session(TRANSACTED)) {
      var requests = server.createConsumer(queue);
      for (int i = 0; i < 3; i++) send(server, expect(requests, "ping").getJMSReplyTo(), "pong");
      server.commit();
    }
    expectRemaining("");
  }
}
