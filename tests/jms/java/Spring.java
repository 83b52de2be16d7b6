import jakarta.jms.*;
import java.util.*;
import org.springframework.jms.connection.CachingConnectionFactory;
import org.springframework.jms.core.JmsTemplate;
import org.springframework.jms.listener.*;

/** Spring's JmsTemplate and its listener container. */
public class Spring extends Scenario {
  static JmsTemplate template(ConnectionFactory factory) {
    var template = new JmsTemplate(factory);
    template.setReceiveTimeout(WAIT_MS);
    return template;
  }

  public void aTemplateConnectsForEachCall() throws Exception {
    var template = template(factory());
    var bodies = List.of("a", Map.of("n", 7), new byte[] {1}, UUID.randomUUID());
    for (var body : bodies) template.convertAndSend(name, body);
    template.setReceiveTimeout(JmsTemplate.RECEIVE_TIMEOUT_NO_WAIT);
    for (var body : bodies) equal(body, template.receiveAndConvert(name));
    equal(null, template.receive(name));
  }

  public void aTransactedContainerRetriesAndReplies() throws Exception {
    var container = new DefaultMessageListenerContainer();
    container.setConnectionFactory(factory());
    container.setDestinationName(name);
    container.setSessionTransacted(true);
    container.setConcurrentConsumers(3);
    container.setReceiveTimeout(100);
    container.setErrorHandler(failure -> {});
    container.setMessageListener((SessionAwareMessageListener<Message>) (message, session) -> {
      send(session, message.getJMSReplyTo(), message.getJMSRedelivered() ? message.getBody(String.class) : "dropped");
      if (!message.getJMSRedelivered()) throw new JMSException("The scenario fails on purpose.");
    });
    container.afterPropertiesSet();
    container.start();
    var cache = new CachingConnectionFactory(factory());
    try {
      for (var word : List.of("a", "b", "c")) {
        equal(word, show(template(cache).sendAndReceive(name, session -> session.createTextMessage(word))));
      }
    } finally {
      container.shutdown();
      cache.destroy();
    }
  }
}
