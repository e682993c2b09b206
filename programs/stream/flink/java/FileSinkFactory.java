// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.time.Duration;
import java.util.Set;
import org.apache.flink.api.common.serialization.SerializationSchema;
import org.apache.flink.configuration.ConfigOption;
import org.apache.flink.configuration.ConfigOptions;
import org.apache.flink.connector.file.sink.FileSink;
import org.apache.flink.connector.file.table.SerializationSchemaAdapter;
import org.apache.flink.core.fs.Path;
import org.apache.flink.streaming.api.functions.sink.filesystem.bucketassigners.BasePathBucketAssigner;
import org.apache.flink.streaming.api.functions.sink.filesystem.rollingpolicies.DefaultRollingPolicy;
import org.apache.flink.table.connector.ChangelogMode;
import org.apache.flink.table.connector.format.EncodingFormat;
import org.apache.flink.table.connector.sink.DynamicTableSink;
import org.apache.flink.table.connector.sink.SinkV2Provider;
import org.apache.flink.table.data.RowData;
import org.apache.flink.table.factories.DynamicTableSinkFactory;
import org.apache.flink.table.factories.FactoryUtil;
import org.apache.flink.table.factories.SerializationFormatFactory;
import org.apache.flink.table.types.DataType;

/**
 * The connector "quorate-file", which makes Flink's FileSink available to SQL.
 *
 * <p>The connector "filesystem" is not exactly-once: at the end of its input, it commits its files
 * without waiting for a checkpoint, so a later failure writes the rows again. It also prevents
 * checkpoints while only some of its subtasks have finished.
 */
public final class FileSinkFactory implements DynamicTableSinkFactory {
  private static final ConfigOption<String> PATH =
      ConfigOptions.key("path").stringType().noDefaultValue();
  /** A file is hidden until it is closed. Each check closes all open files. */
  private static final Duration CHECK_INTERVAL = Duration.ofSeconds(10);

  @Override
  public String factoryIdentifier() {
    return "quorate-file";
  }

  @Override
  public Set<ConfigOption<?>> requiredOptions() {
    return Set.of(PATH, FactoryUtil.FORMAT);
  }

  @Override
  public Set<ConfigOption<?>> optionalOptions() {
    return Set.of();
  }

  @Override
  public DynamicTableSink createDynamicTableSink(Context table) {
    FactoryUtil.TableFactoryHelper helper = FactoryUtil.createTableFactoryHelper(this, table);
    EncodingFormat<SerializationSchema<RowData>> format =
        helper.discoverEncodingFormat(SerializationFormatFactory.class, FactoryUtil.FORMAT);
    helper.validate();
    return new Sink(new Path(helper.getOptions().get(PATH)), format,
        table.getPhysicalRowDataType());
  }

  private record Sink(Path path, EncodingFormat<SerializationSchema<RowData>> format, DataType row)
      implements DynamicTableSink {
    @Override
    public ChangelogMode getChangelogMode(ChangelogMode requested) {
      return ChangelogMode.insertOnly();
    }

    @Override
    public SinkRuntimeProvider getSinkRuntimeProvider(Context context) {
      var lines = new SerializationSchemaAdapter(format.createRuntimeEncoder(context, row));
      return SinkV2Provider.of(FileSink.forRowFormat(path, lines)
          .withBucketAssigner(new BasePathBucketAssigner<>())
          .withBucketCheckInterval(CHECK_INTERVAL.toMillis())
          .withRollingPolicy(
              DefaultRollingPolicy.builder().withRolloverInterval(Duration.ofMillis(1)).build())
          .build());
    }

    @Override
    public DynamicTableSink copy() {
      return this;
    }

    @Override
    public String asSummaryString() {
      return "file";
    }
  }
}
