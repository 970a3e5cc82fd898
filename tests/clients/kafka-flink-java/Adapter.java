// A Flink job on an embedded cluster. See "Kafka's applications" in ../README.md.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.runtime.state.FunctionInitializationContext;
import org.apache.flink.runtime.state.FunctionSnapshotContext;
import org.apache.flink.streaming.api.checkpoint.CheckpointedFunction;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public class Adapter {
  static final String LOOPBACK = "127.0.0.1";
  static final int PARALLELISM = 2;

  public static void main(String[] args) throws Exception {
    System.setProperty("org.slf4j.simpleLogger.showDateTime", "true");
    // The process ends abruptly, so Flink does not delete its temporary files.
    System.setProperty("java.io.tmpdir", args[1]);

    var inputWatcher = new Thread(() -> {
      new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {});
      Runtime.getRuntime().halt(0);
    });
    inputWatcher.setDaemon(true);
    inputWatcher.start();

    var config = Configuration.fromMap(Map.of(
        "jobmanager.bind-host", LOOPBACK,
        "jobmanager.rpc.address", LOOPBACK,
        "taskmanager.bind-host", LOOPBACK,
        "taskmanager.host", LOOPBACK,
        "rest.bind-address", LOOPBACK,
        "rest.address", LOOPBACK,
        "rest.bind-port", "0",
        "execution.checkpointing.dir", Path.of(args[1], "checkpoints").toUri().toString()));
    run(StreamExecutionEnvironment.createLocalEnvironment(PARALLELISM, config), args[0]);
  }

  static void run(StreamExecutionEnvironment env, String servers) throws Exception {
    // ANCHOR: job
    var orders = KafkaSource.<String>builder()
        .setBootstrapServers(servers)
        .setTopics("orders")
        .setGroupId("billing")
        .setProperty("isolation.level", "read_committed")
        .setValueOnlyDeserializer(new SimpleStringSchema())
        .build();

    var invoices = KafkaSink.<String>builder()
        .setBootstrapServers(servers)
        .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
        .setTransactionalIdPrefix("billing")
        .setRecordSerializer(KafkaRecordSerializationSchema.builder()
            .setTopic("invoices")
            .setValueSerializationSchema(new SimpleStringSchema())
            .build())
        .build();

    env.enableCheckpointing(1000);
    env.fromSource(orders, WatermarkStrategy.noWatermarks(), "orders").map(new ToInvoice()).sinkTo(invoices);
    env.execute("billing");
    // ANCHOR_END: job
  }

  /** Marks each order as `initial` or `restored`, by how its subtask started. The first subtask fails once. */
  static class ToInvoice extends RichMapFunction<String, String> implements CheckpointedFunction {
    boolean isRestored;
    boolean hasNewOrders;
    int checkpointsWithOrders;

    @Override
    public void initializeState(FunctionInitializationContext context) {
      isRestored = context.isRestored();
    }

    @Override
    public String map(String order) throws InterruptedException {
      // The pause spreads the orders over several checkpoints, so that failures meet open transactions.
      Thread.sleep(10);
      hasNewOrders = true;
      return order + (isRestored ? " restored" : " initial");
    }

    @Override
    public void snapshotState(FunctionSnapshotContext context) {
      if (hasNewOrders) {
        checkpointsWithOrders++;
      }
      hasNewOrders = false;

      // The sink has flushed by now, so the brokers hold records that the recovery must abort.
      boolean isFirstSubtask = getRuntimeContext().getTaskInfo().getIndexOfThisSubtask() == 0;
      if (isFirstSubtask && !isRestored && checkpointsWithOrders == 2) {
        throw new IllegalStateException("the test's planned failure");
      }
    }
  }
}
