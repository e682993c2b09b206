// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.flink.api.common.state.ListState;
import org.apache.flink.api.common.state.ListStateDescriptor;
import org.apache.flink.api.common.typeutils.base.StringSerializer;
import org.apache.flink.api.dag.Transformation;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.kafka.shaded.org.apache.kafka.clients.admin.Admin;
import org.apache.flink.runtime.state.StateInitializationContext;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.api.transformations.SourceTransformation;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;
import org.apache.flink.table.data.RowData;

/**
 * Keeps a Kafka source from skipping messages. It saves the id of the topic, and fails the job if
 * the saved offsets belong to an earlier topic of the same name.
 */
final class TopicGuardOperator extends AbstractStreamOperator<RowData>
    implements OneInputStreamOperator<RowData, RowData> {
  private static final long serialVersionUID = 1;

  private final HashMap<String, Object> settings;
  private final String topic;
  private transient ListState<String> savedIds;
  private transient boolean isChecked;

  TopicGuardOperator(Map<String, String> settings, String topic) {
    this.settings = new HashMap<>(settings);
    this.topic = topic;
  }

  /**
   * Makes the Kafka source of these rows fail at an offset that does not exist. Flink's SQL has no
   * option for that. Returns the settings of the source's clients, or null for another source.
   */
  static Map<String, String> forbidOffsetReset(DataStream<RowData> rows) {
    for (Transformation<?> step : rows.getTransformation().getTransitivePredecessors()) {
      if (step instanceof SourceTransformation<?, ?, ?> source
          && source.getSource() instanceof KafkaSource<?> kafka) {
        Properties properties = propertiesOf(kafka);
        properties.setProperty("auto.offset.reset", "none");
        Map<String, String> settings = new HashMap<>();
        properties.forEach((name, value) -> settings.put(name.toString(), value.toString()));
        return settings;
      }
    }
    return null;
  }

  private static Properties propertiesOf(KafkaSource<?> source) {
    try {
      return (Properties) Executor.field(KafkaSource.class, "props", source);
    } catch (ReflectiveOperationException error) {
      throw new Failure("Flink has another version of the Kafka connector: " + error);
    }
  }

  @Override
  public void initializeState(StateInitializationContext context) throws Exception {
    savedIds = context.getOperatorStateStore().getListState(
        new ListStateDescriptor<>("ids", StringSerializer.INSTANCE));
  }

  @Override
  public void open() throws Exception {
    if (savedIds.get().iterator().hasNext()) {
      checkId();
    }
  }

  /** A new job may wait for its topic, which exists at the latest when a message arrives. */
  @Override
  public void processElement(StreamRecord<RowData> record) throws Exception {
    if (!isChecked) {
      checkId();
    }
    output.collect(record);
  }

  private void checkId() throws Exception {
    String id;
    try (Admin admin = Admin.create(settings)) {
      id = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).topicId()
          .toString();
    }
    for (String saved : savedIds.get()) {
      if (!saved.equals(id)) {
        throw Failure.permanent("the topic " + topic + " was deleted and created again, so the "
            + "job's offsets do not belong to it");
      }
    }
    savedIds.update(List.of(id));
    isChecked = true;
  }
}
