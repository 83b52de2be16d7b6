// This program has the functions of kafka.py and transactions.py for Kafka's Java client, and is called as
// process.py describes. Each function works for warm_up_s before it is timed, which Kafka 4.1's tools cannot do.

import com.fasterxml.jackson.databind.*;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.stream.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

public class KafkaClients {
    /** Returns how many records it wrote or read. */
    interface Work { int run(int records) throws Exception; }

    static final Properties settings = new Properties();
    static final List<Long> latenciesNs = Collections.synchronizedList(new ArrayList<>());
    static String topic;
    static List<byte[]> values;

    public static void main(String[] words) throws Exception {
        var json = new ObjectMapper();
        var given = json.readTree(words[1]);
        given.get("settings").forEachEntry((key, value) -> settings.put(key, value.asText()));
        settings.put("bootstrap.servers", given.get("bootstrap").asText());
        topic = given.get("topic").asText();
        values = Files.lines(Path.of(given.get("values").asText())).map(String::getBytes).toList();
        boolean reads = words[0].equals("consume");
        Work work = switch (words[0]) {
            case "consume" -> consume();
            case "produce" -> produce();
            case "transact" -> transact(given.get("size").asInt(), given.get("seconds").asDouble());
            default -> crowd(given.get("clients").asInt());
        };

        int records = given.path("records").asInt(), untimed = 0;
        long warmNs = System.nanoTime() + (long) (given.get("warm_up_s").asDouble() * 1e9);
        do untimed += work.run(records / 10); while (System.nanoTime() < warmNs);
        latenciesNs.clear();

        long[] pids = json.treeToValue(given.get("pids"), long[].class), own = {ProcessHandle.current().pid()};
        double nodesCpu = cpuUs(pids), cpu = cpuUs(own), begin = System.nanoTime();
        int timed = work.run(records);
        var figures = json.createObjectNode()
            .put("records", reads ? timed : untimed + timed)
            .put("records_per_s", timed * 1e9 / (System.nanoTime() - begin))
            .put("client_cpu_us", (cpuUs(own) - cpu) / timed)
            .put("nodes_cpu_us", (cpuUs(pids) - nodesCpu) / timed);
        Collections.sort(latenciesNs);
        if (!latenciesNs.isEmpty())
            for (int p : List.of(50, 99)) figures.put("p" + p + "_ms", latenciesNs.get(latenciesNs.size() * p / 100) / 1e6);
        System.out.println(figures);
    }

    static Work produce() {
        var producer = producer();
        return records -> {
            var failures = new ConcurrentLinkedQueue<Exception>();
            Callback done = (where, failure) -> { if (failure != null) failures.add(failure); };
            for (int index = 0; index < records; index++) producer.send(event(index), done);
            producer.flush();
            if (!failures.isEmpty()) throw failures.peek();
            return records;
        };
    }

    static Work consume() {
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(consumer.partitionsFor(topic).stream().map(each -> new TopicPartition(topic, each.partition())).toList());
        return records -> {
            consumer.assignment().forEach(each -> consumer.seek(each, 0));
            int got = 0, more;
            do got += more = consumer.poll(Duration.ofSeconds(20)).count(); while (more > 0 && got < records);
            return got;
        };
    }

    static Work crowd(int clients) {
        var producers = Stream.generate(KafkaClients::producer).limit(clients).toList();
        return records -> {
            int each = Math.max(1, records / clients);
            var tasks = producers.stream().map(producer -> new FutureTask<Void>(() -> {
                for (int index = 0; index < each; index++) {
                    long begin = System.nanoTime();
                    producer.send(event(index)).get();
                    latenciesNs.add(System.nanoTime() - begin);
                }
                return null;
            })).toList();
            for (var task : tasks) new Thread(task).start();
            for (var task : tasks) task.get();
            return each * clients;
        };
    }

    /** Each run lasts `seconds`, however many records it is asked for. */
    static Work transact(int size, double seconds) {
        var producer = producer();
        producer.initTransactions();
        int partitions = producer.partitionsFor(topic).size();
        var indexes = IntStream.iterate(0, index -> index + 1).iterator();
        Runnable write = () -> {
            producer.beginTransaction();
            for (int left = size; left > 0; left--) {
                int index = indexes.nextInt();
                producer.send(new ProducerRecord<>(topic, index % partitions, null, values.get(index % values.size())));
            }
        };
        write.run();
        producer.flush();
        producer.abortTransaction();
        return ignored -> {
            int records = 0;
            for (long begin, until = System.nanoTime() + (long) (seconds * 1e9); (begin = System.nanoTime()) < until; records += size) {
                write.run();
                producer.commitTransaction();
                latenciesNs.add(System.nanoTime() - begin);
            }
            return records;
        };
    }

    static Producer<byte[], byte[]> producer() {
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    static ProducerRecord<byte[], byte[]> event(int index) {
        return new ProducerRecord<>(topic, values.get(index % values.size()));
    }

    static double cpuUs(long[] pids) {
        return LongStream.of(pids).map(pid -> ProcessHandle.of(pid).get().info().totalCpuDuration().get().toNanos()).sum() / 1e3;
    }
}
