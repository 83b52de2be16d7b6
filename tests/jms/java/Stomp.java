import jakarta.jms.*;

/** The JMS side of test_jms_and_stomp.py. */
public class Stomp extends Scenario {
  public void exchange() throws Exception {
    var consumer = consumer(topic);
    var message = sender().createTextMessage("21 °C");
    message.setIntProperty("n", 7);
    message.setJMSCorrelationID("request-7");
    message.setJMSType("reading");
    message.setJMSReplyTo(topic);
    sender().createProducer(queue).send(message);
    handOver(queue.getQueueName() + " " + name);
    var got = (TextMessage) expect(consumer, "22°C");
    equal(8, got.getIntProperty("n"));
    equal("g", got.getStringProperty("JMSXGroupID"));
    equal("request-7", got.getJMSCorrelationID());
    equal("answer", got.getJMSType());
    equal(7, got.getJMSPriority());
    equal(DeliveryMode.PERSISTENT, got.getJMSDeliveryMode());
    equal(new byte[] {0, 1}, ((BytesMessage) receive(consumer)).getBody(byte[].class));
  }
}
