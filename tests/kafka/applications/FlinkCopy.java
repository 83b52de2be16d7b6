import java.io.FileReader;
import java.util.Properties;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.state.CheckpointListener;
import org.apache.flink.configuration.ConfigurationUtils;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.*;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.runtime.state.*;
import org.apache.flink.streaming.api.checkpoint.CheckpointedFunction;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.legacy.SinkFunction;

/**
 * A Flink job that copies the topic "input" to "output" exactly once, in a cluster inside this JVM.
 * Arguments: BOOTSTRAP FLINK_PROPERTIES NAMING_STRATEGY.
 */
public class FlinkCopy {
  public static void main(String[] arguments) throws Exception {
    var settings = new Properties();
    settings.load(new FileReader(arguments[1]));
    var flink = StreamExecutionEnvironment.createLocalEnvironment(ConfigurationUtils.createConfiguration(settings));
    var source = KafkaSource.<String>builder()
        .setBootstrapServers(arguments[0])
        .setTopics("input")
        .setGroupId("flink")
        .setStartingOffsets(OffsetsInitializer.earliest())
        .setValueOnlyDeserializer(new SimpleStringSchema())
        .build();
    var sink = KafkaSink.<String>builder()
        .setBootstrapServers(arguments[0])
        .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
        .setTransactionalIdPrefix("copy")
        .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(arguments[2]))
        .setRecordSerializer(KafkaRecordSerializationSchema.builder()
            .setTopic("output")
            .setKeySerializationSchema(new SimpleStringSchema())
            .setValueSerializationSchema(new SimpleStringSchema())
            .build())
        .build();
    var records = flink.fromSource(source, WatermarkStrategy.noWatermarks(), "input").uid("input");
    // All operators of a subtask share a thread, and the first branch hears of a checkpoint first.
    records.addSink(new Freezer()).uid("freezer");
    records.sinkTo(sink).uid("output");
    flink.execute();
  }

  /** Freezes its subtask when a checkpoint with the record "freeze" is complete, before the commit. */
  static class Freezer implements SinkFunction<String>, CheckpointedFunction, CheckpointListener {
    boolean hasSeenIt;
    long checkpointWithIt = Long.MAX_VALUE;

    public void invoke(String value, Context context) {
      hasSeenIt |= value.equals("freeze");
    }

    public void initializeState(FunctionInitializationContext context) {}

    public void snapshotState(FunctionSnapshotContext context) {
      if (hasSeenIt) checkpointWithIt = Math.min(checkpointWithIt, context.getCheckpointId());
    }

    public void notifyCheckpointComplete(long checkpoint) throws InterruptedException {
      if (checkpoint < checkpointWithIt) return;
      System.out.println("FROZEN");
      Thread.sleep(Long.MAX_VALUE);
    }
  }
}
