import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Arguments: bootstrap servers, group and topic. Releases a record once if it ends with 0, and
 * prints the values whose acceptance was confirmed, until something comes on stdin.
 */
class ShareMember {
  public static void main(String[] arguments) throws Exception {
    Map<String, Object> settings =
        Map.of(
            "bootstrap.servers", arguments[0],
            "group.id", arguments[1],
            "max.poll.records", 50,
            "share.acknowledgement.mode", "explicit");
    var text = new StringDeserializer();
    try (var consumer = new KafkaShareConsumer<>(settings, text, text)) {
      consumer.subscribe(List.of(arguments[1]));
      while (System.in.available() == 0) {
        var accepted = new StringBuilder();
        for (var record : consumer.poll(Duration.ofMillis(50))) {
          boolean fails = record.value().endsWith("0") && record.deliveryCount().get() == 1;
          consumer.acknowledge(record, fails ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
          accepted.append(fails ? "" : record.value() + "\n");
        }
        if (consumer.commitSync().values().stream().allMatch(error -> error.isEmpty())) {
          System.out.print(accepted);
        }
      }
    }
  }
}
