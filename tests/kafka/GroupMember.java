import java.time.Duration;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Arguments: bootstrap servers, group, regex. Prints values until something comes on stdin. */
class GroupMember {
  public static void main(String[] arguments) throws Exception {
    Map<String, Object> settings =
        Map.of(
            "bootstrap.servers", arguments[0],
            "group.id", arguments[1],
            "group.protocol", "consumer",
            "auto.offset.reset", "earliest");
    var text = new StringDeserializer();
    try (var consumer = new KafkaConsumer<>(settings, text, text)) {
      consumer.subscribe(new SubscriptionPattern(arguments[2]));
      while (System.in.available() == 0) {
        consumer.poll(Duration.ofMillis(50)).forEach(record -> System.out.println(record.value()));
      }
    }
  }
}
