// This program has `rate` and `latency` of queue_workers.py for RabbitMQ's Java client and Kafka's share
// consumer. The latter needs a topic, and a share group of the same name that reads from its start.
// Untimed fills continue for warm_up_s, so that the code of the client and the servers is compiled.

import com.fasterxml.jackson.databind.*;
import com.rabbitmq.client.*;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import java.util.stream.*;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;

public class QueueWorkers {
    interface Broker {
        void startWorker() throws Exception;
        void publish(byte[] value) throws Exception;
        void flush() throws Exception;
        default void deleteQueue() throws Exception {}
    }

    static final int STAMP_BYTES = 20;
    static final double TIMED_SHARE = 0.9, TRIAL_SHARE = 0.25;
    static final ObjectMapper json = new ObjectMapper();
    static final Map<Long, Long> latenciesNs = new ConcurrentHashMap<>();
    static final AtomicInteger held = new AtomicInteger();
    static final CountDownLatch started = new CountDownLatch(1);
    static volatile CountDownLatch open = new CountDownLatch(1);
    static String bootstrap, topic;
    static int workers, prefetch, published;
    static long stampNs;
    static long[] pids;
    static List<byte[]> values;
    static Broker broker;

    public static void main(String[] words) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var given = json.readTree(words[1]);
        bootstrap = given.get("bootstrap").asText();
        topic = given.get("topic").asText();
        workers = given.get("workers").asInt();
        prefetch = given.get("prefetch").asInt();
        pids = json.treeToValue(given.get("pids"), long[].class);
        values = Files.lines(Path.of(given.get("values").asText())).map(String::getBytes).toList();
        boolean paced = words[0].equals("latency");
        broker = given.get("protocol").asText().equals("amqp") ? new RabbitMq(paced ? 1 : Math.max(1, prefetch / 2)) : new Kafka();
        for (int number = 0; number < workers; number++) broker.startWorker();
        started.countDown();

        int warmUp = given.get("warm_up").asInt();
        var last = fill(warmUp);
        long warmNs = System.nanoTime() + (long) (given.get("warm_up_s").asDouble() * 1e9);
        double seconds = given.get("seconds").asDouble();
        do last = fill(Math.max(warmUp, (int) (last.get("records_per_s") * seconds * TRIAL_SHARE))); while (System.nanoTime() < warmNs);
        double perS = paced ? given.get("per_s").asDouble() : last.get("records_per_s");
        int messages = (int) (perS * seconds);
        System.out.println(json.writeValueAsString(paced ? latency(messages, perS) : fill(Math.max(warmUp, messages))));
        broker.deleteQueue();
        Runtime.getRuntime().halt(0);
    }

    static Map<String, Double> fill(int messages) throws Exception {
        held.set(0);
        if (open.getCount() == 0) open = new CountDownLatch(1);
        int before = published;
        for (int number = 0; number < messages; number++) publish();
        broker.flush();
        until(() -> held.get() >= workers);
        long[] own = {ProcessHandle.current().pid()};
        double nodesCpu = cpuUs(pids), cpu = cpuUs(own), begin = System.nanoTime();
        open.countDown();
        until(() -> latenciesNs.size() >= before + messages * TIMED_SHARE);
        int timed = latenciesNs.size() - before;
        var figures = Map.of(
            "records_per_s", timed * 1e9 / (System.nanoTime() - begin),
            "client_cpu_us", (cpuUs(own) - cpu) / timed,
            "nodes_cpu_us", (cpuUs(pids) - nodesCpu) / timed);
        until(() -> latenciesNs.size() == published);
        return figures;
    }

    static Map<String, Double> latency(int messages, double perS) throws Exception {
        long[] own = {ProcessHandle.current().pid()};
        double nodesCpu = cpuUs(pids), cpu = cpuUs(own);
        long begin = System.nanoTime();
        for (int number = 0; number < 2 * messages; number++) {
            LockSupport.parkNanos(begin + (long) (number * 1e9 / perS) - System.nanoTime());
            publish();
        }
        until(() -> latenciesNs.size() == published);
        var ascending = new TreeMap<>(latenciesNs).values().stream().skip(published - messages).sorted().toList();
        return Map.of(
            "p50_ms", ascending.get(messages / 2) / 1e6,
            "p99_ms", ascending.get(messages * 99 / 100) / 1e6,
            "client_cpu_us", (cpuUs(own) - cpu) / (2 * messages),
            "nodes_cpu_us", (cpuUs(pids) - nodesCpu) / (2 * messages));
    }

    static void publish() throws Exception {
        stampNs = Math.max(stampNs + 1, System.nanoTime());
        byte[] value = values.get(published++ % values.size()).clone(), digits = Long.toString(stampNs).getBytes();
        Arrays.fill(value, 0, STAMP_BYTES, (byte) '0');
        System.arraycopy(digits, 0, value, STAMP_BYTES - digits.length, digits.length);
        broker.publish(value);
    }

    static void take(byte[] value) {
        long nowNs = System.nanoTime(), stamp = Long.parseLong(new String(value, 0, STAMP_BYTES));
        if (open.getCount() > 0) {
            held.incrementAndGet();
            await(open);
        }
        latenciesNs.putIfAbsent(stamp, nowNs - stamp);
    }

    /** All clients connect to the first node, which leads the quorum queue because it is declared there. */
    static class RabbitMq implements Broker {
        final ConnectionFactory factory = new ConnectionFactory();
        final Channel publisher;
        final int acknowledgedAtOnce;

        RabbitMq(int acknowledgedAtOnce) throws Exception {
            this.acknowledgedAtOnce = acknowledgedAtOnce;
            factory.setUri("amqp://" + bootstrap.split(",")[0]);
            factory.setAutomaticRecoveryEnabled(false);
            publisher = factory.newConnection().createChannel();
            publisher.queueDeclare(topic, true, false, false, Map.of("x-queue-type", "quorum", "x-quorum-initial-group-size", 3));
            publisher.confirmSelect();
        }

        public void startWorker() throws Exception {
            var channel = factory.newConnection().createChannel();
            channel.basicQos(prefetch);
            channel.basicConsume(topic, false, (consumer, message) -> {
                take(message.getBody());
                long tag = message.getEnvelope().getDeliveryTag();
                if (tag % acknowledgedAtOnce == 0) channel.basicAck(tag, true);
            }, (consumer, error) -> fail(error));
        }

        public void publish(byte[] value) throws Exception { publisher.basicPublish("", topic, MessageProperties.MINIMAL_PERSISTENT_BASIC, value); }

        public void flush() throws Exception { publisher.waitForConfirmsOrDie(); }

        public void deleteQueue() throws Exception { publisher.queueDelete(topic); }
    }

    /** A poll acknowledges what the one before it gave. */
    static class Kafka implements Broker {
        // A share consumer gets whole batches, whatever max.poll.records says: these hold `prefetch` records.
        final Producer<byte[], byte[]> producer = new KafkaProducer<>(
            Map.of("bootstrap.servers", bootstrap, "linger.ms", 0, "batch.size", 80 + prefetch * (values.get(0).length + 10), "partitioner.adaptive.partitioning.enable", false),
            new ByteArraySerializer(), new ByteArraySerializer());

        public void startWorker() {
            var consumer = new KafkaShareConsumer<>(
                Map.of("bootstrap.servers", bootstrap, "group.id", topic, "max.poll.records", prefetch, "enable.metrics.push", false),
                new ByteArrayDeserializer(), new ByteArrayDeserializer());
            consumer.setAcknowledgementCommitCallback((offsets, error) -> { if (error != null) fail(error); });
            new Thread(() -> {
                await(started);
                consumer.subscribe(List.of(topic));
                // While a consumer joins its group, a poll spins; hundreds of them would starve the brokers.
                var got = consumer.poll(Duration.ZERO);
                for (; got.isEmpty(); got = consumer.poll(Duration.ZERO)) LockSupport.parkNanos(500_000_000);
                for (; ; got = consumer.poll(Duration.ofSeconds(5))) got.forEach(each -> take(each.value()));
            }).start();
        }

        public void publish(byte[] value) { producer.send(new ProducerRecord<>(topic, value), (where, error) -> { if (error != null) fail(error); }); }

        public void flush() { producer.flush(); }
    }

    static void await(CountDownLatch latch) {
        try { latch.await(); } catch (InterruptedException error) { fail(error); }
    }

    static void until(BooleanSupplier condition) throws Exception {
        while (!condition.getAsBoolean()) Thread.sleep(5);
    }

    static void fail(Throwable error) {
        System.err.println(error);
        Runtime.getRuntime().halt(1);
    }

    static double cpuUs(long[] pids) {
        return LongStream.of(pids).map(pid -> ProcessHandle.of(pid).get().info().totalCpuDuration().get().toNanos()).sum() / 1e3;
    }
}
