import java.lang.reflect.Field;
import java.util.HashSet;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Commits one record while the producer's network thread is paused, as an operating system may pause it.
 *
 * <p>The thread has just seen that no batch is waiting. When it resumes, it finds the commit and sends it
 * ahead of the batch. The arguments are the bootstrap servers and a topic.
 */
public class EarlyCommit {
    public static void main(String[] arguments) throws Exception {
        String topic = arguments[1];
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "transactional.id", topic);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            commit(producer, topic, "first");

            var paused = new CountDownLatch(1);
            Object accumulator = field(producer, "accumulator").get(producer);
            Object batches = field(accumulator, "incomplete").get(accumulator);
            field(batches, "incomplete").set(batches, new HashSet<Object>() {
                @Override
                public synchronized boolean isEmpty() {
                    boolean answer = super.isEmpty();
                    if (paused.getCount() > 0) {
                        paused.countDown();
                        try {
                            wait(2_000);
                        } catch (InterruptedException error) {
                            throw new IllegalStateException(error);
                        }
                    }
                    return answer;
                }
            });
            producer.flush(); // This wakes the network thread.
            paused.await();
            commit(producer, topic, "second");
        }
    }

    static void commit(KafkaProducer<String, String> producer, String topic, String value) {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, 0, null, value));
        producer.commitTransaction();
    }

    static Field field(Object owner, String name) throws NoSuchFieldException {
        Field field = owner.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return field;
    }
}
