// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.flink.connector.kafka.source.split.KafkaPartitionSplit;
import org.apache.flink.kafka.shaded.org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.flink.kafka.shaded.org.apache.kafka.common.KafkaException;
import org.apache.flink.kafka.shaded.org.apache.kafka.common.TopicPartition;
import org.apache.flink.kafka.shaded.org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.api.operators.SourceOperator;
import org.apache.flink.streaming.api.watermark.Watermark;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;
import org.apache.flink.streaming.runtime.tasks.StreamTask;
import org.apache.flink.streaming.runtime.watermarkstatus.WatermarkStatus;
import org.apache.flink.table.data.RowData;

/**
 * Lets the watermark of a Kafka source follow the clock while the source has nothing to read. A
 * silent source may also be cut off or behind, so the brokers must confirm that each time.
 *
 * <p>REQUIRES: it is chained to the source, and no operator between them holds rows back.
 */
final class FollowClockOperator extends AbstractStreamOperator<RowData>
    implements OneInputStreamOperator<RowData, RowData> {
  private static final long serialVersionUID = 1;
  private static final long PROBE_INTERVAL_MILLIS = 250;
  private static final Duration PROBE_TIMEOUT = Duration.ofSeconds(5);

  private final HashMap<String, Object> settings;
  private final long lagMillis;
  private transient SourceOperator<?, ?> source;
  private transient ExecutorService prober;
  private transient KafkaConsumer<byte[], byte[]> consumer;  // belongs to the prober
  private transient CompletableFuture<Boolean> probe;
  private transient long probedAt;
  private transient long watermark;

  FollowClockOperator(Map<String, String> settings, long lagMillis) {
    this.settings = new HashMap<>(settings);
    this.settings.keySet().removeIf(name -> name.equals("group.id") || name.equals("client.id"));
    this.settings.putAll(Map.of("auto.offset.reset", "earliest", "allow.auto.create.topics", false,
        "fetch.max.wait.ms", 10, "max.partition.fetch.bytes", 1));
    this.lagMillis = lagMillis;
  }

  @Override
  public void open() throws Exception {
    source = (SourceOperator<?, ?>) Executor.field(StreamTask.class, "mainOperator",
        getContainingTask());
    consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(),
        new ByteArrayDeserializer());
    prober = Executors.newSingleThreadExecutor();
    probe = CompletableFuture.completedFuture(false);
    watermark = Long.MIN_VALUE;
    getProcessingTimeService().scheduleWithFixedDelay(time -> tick(), PROBE_INTERVAL_MILLIS,
        PROBE_INTERVAL_MILLIS);
  }

  private void tick() {
    if (!probe.isDone()) {
      return;
    }
    if (probe.join()) {
      processWatermark(new Watermark(probedAt - lagMillis));
    }
    probedAt = System.currentTimeMillis();
    Map<TopicPartition, Long> positions = positions();
    probe = CompletableFuture.supplyAsync(() -> !positions.isEmpty() && isAtEnd(positions), prober);
  }

  /** Returns the offsets of the next messages. A negative one stands for the oldest message. */
  private Map<TopicPartition, Long> positions() {
    Map<TopicPartition, Long> positions = new HashMap<>();
    for (Object state : source.getSourceReader().snapshotState(0)) {
      KafkaPartitionSplit split = (KafkaPartitionSplit) state;
      positions.put(split.getTopicPartition(), Math.max(split.getStartingOffset(), 0));
    }
    return positions;
  }

  /** A gap before the end may have only markers of transactions, or aborted messages. */
  private boolean isAtEnd(Map<TopicPartition, Long> positions) {
    long deadline = System.nanoTime() + PROBE_TIMEOUT.toNanos();
    try {
      Map<TopicPartition, Long> ends = consumer.endOffsets(positions.keySet(), PROBE_TIMEOUT);
      positions.entrySet().removeIf(entry -> entry.getValue() >= ends.get(entry.getKey()));
      consumer.assign(positions.keySet());
      positions.forEach(consumer::seek);
      for (TopicPartition partition : positions.keySet()) {
        while (consumer.position(partition, PROBE_TIMEOUT) < ends.get(partition)) {
          if (!consumer.poll(Duration.ofMillis(20)).isEmpty() || System.nanoTime() > deadline) {
            return false;
          }
        }
      }
      return true;
    } catch (KafkaException outage) {
      return false;
    }
  }

  @Override
  public void processElement(StreamRecord<RowData> record) {
    output.collect(record);
  }

  @Override
  public void processWatermark(Watermark mark) {
    if (mark.getTimestamp() > watermark) {
      watermark = mark.getTimestamp();
      output.emitWatermark(mark);
    }
  }

  /** Flink ignores the watermarks of an idle subtask. */
  @Override
  public void processWatermarkStatus(WatermarkStatus status) throws Exception {
    if (status.isActive() || positions().isEmpty()) {
      super.processWatermarkStatus(status);
    }
  }

  @Override
  public void close() throws Exception {
    if (prober != null) {
      prober.execute(consumer::close);
      prober.shutdown();
    }
    super.close();
  }
}
