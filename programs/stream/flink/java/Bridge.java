// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import org.apache.flink.api.common.typeinfo.TypeInformation;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.ConfigOption;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;
import org.apache.flink.streaming.api.transformations.SideOutputTransformation;
import org.apache.flink.streaming.api.transformations.SourceTransformationWrapper;
import org.apache.flink.table.connector.ChangelogMode;
import org.apache.flink.table.connector.ProviderContext;
import org.apache.flink.table.connector.sink.DataStreamSinkProvider;
import org.apache.flink.table.connector.sink.DynamicTableSink;
import org.apache.flink.table.connector.source.DataStreamScanProvider;
import org.apache.flink.table.connector.source.DynamicTableSource;
import org.apache.flink.table.connector.source.ScanTableSource;
import org.apache.flink.table.connector.source.abilities.SupportsSourceWatermark;
import org.apache.flink.table.data.RowData;
import org.apache.flink.table.factories.DynamicTableFactory;
import org.apache.flink.table.factories.DynamicTableSinkFactory;
import org.apache.flink.table.factories.DynamicTableSourceFactory;
import org.apache.flink.table.types.DataType;
import org.apache.flink.util.OutputTag;

/**
 * The connector "quorate-bridge", which places our own operators in a job that is written in SQL.
 * An INSERT into one table hands over its stream. Later statements of the same statement set read
 * the results from another table with the same option "bridge". flink/tables.cc sets the options.
 */
public final class Bridge implements DynamicTableSinkFactory, DynamicTableSourceFactory {
  private record Stream(DataStream<RowData> rows, boolean hasOperators) {}

  /** Flink translates a statement set on one thread. */
  private static final ThreadLocal<Map<String, Stream>> STREAMS =
      ThreadLocal.withInitial(HashMap::new);

  static void forgetStreams() {
    STREAMS.remove();
  }

  @Override
  public String factoryIdentifier() {
    return "quorate-bridge";
  }

  @Override
  public Set<ConfigOption<?>> requiredOptions() {
    return Set.of();
  }

  @Override
  public Set<ConfigOption<?>> optionalOptions() {
    return Set.of();
  }

  @Override
  public DynamicTableSink createDynamicTableSink(DynamicTableFactory.Context table) {
    return new Input(table.getCatalogTable().getOptions().get("bridge"));
  }

  @Override
  public DynamicTableSource createDynamicTableSource(DynamicTableFactory.Context table) {
    return new Output(table.getCatalogTable().getOptions(), table.getPhysicalRowDataType());
  }

  private record Input(String bridge) implements DynamicTableSink {
    @Override
    public ChangelogMode getChangelogMode(ChangelogMode requested) {
      return ChangelogMode.insertOnly();
    }

    /** Flink needs a sink. It gets a side output to which nothing is written. */
    @Override
    public SinkRuntimeProvider getSinkRuntimeProvider(DynamicTableSink.Context context) {
      return (DataStreamSinkProvider) (provider, rows) -> {
        STREAMS.get().put(bridge, new Stream(rows, false));
        var nothing = new SideOutputTransformation<>(rows.getTransformation(),
            new OutputTag<>("nothing", Types.VOID));
        return new DataStream<>(rows.getExecutionEnvironment(), nothing)
            .sinkTo(new DiscardingSink<>()).name("bridge");
      };
    }

    @Override
    public DynamicTableSink copy() {
      return this;
    }

    @Override
    public String asSummaryString() {
      return "bridge";
    }
  }

  private record Output(Map<String, String> options, DataType row)
      implements ScanTableSource, SupportsSourceWatermark {
    @Override
    public ChangelogMode getChangelogMode() {
      return ChangelogMode.insertOnly();
    }

    @Override
    public ScanRuntimeProvider getScanRuntimeProvider(ScanContext context) {
      return new DataStreamScanProvider() {
        @Override
        public DataStream<RowData> produceDataStream(
            ProviderContext provider, StreamExecutionEnvironment environment) {
          Stream stream = STREAMS.get().get(options.get("bridge"));
          if (stream == null || stream.rows.getExecutionEnvironment() != environment) {
            throw new Failure("Flink has not translated the statements of the job in their order");
          }
          if (!stream.hasOperators) {
            TypeInformation<RowData> type = context.createTypeInformation(row);
            stream = new Stream(addOperators(stream.rows, type), true);
            STREAMS.get().put(options.get("bridge"), stream);
          }
          // Flink changes the type of the transformation, so each reader needs its own.
          return new DataStream<>(environment,
              new SourceTransformationWrapper<>(stream.rows.getTransformation()));
        }

        @Override
        public boolean isBounded() {
          return false;
        }
      };
    }

    private DataStream<RowData> addOperators(
        DataStream<RowData> input, TypeInformation<RowData> type) {
      String state = options.get("state");
      if (options.containsKey("function")) {
        Integer[] keys =
            KeyedOperator.keysOfGroups(input.getExecutionEnvironment().getMaxParallelism());
        return input.keyBy(one -> keys[Math.floorMod(one.getInt(1), keys.length)], Types.INT)
            .transform(state, type,
                new KeyedOperator(options.get("function"), Long.parseLong(options.get("ttl"))));
      }
      DataStream<RowData> rows = input;
      long lag = Long.parseLong(options.getOrDefault("lag", "0"));
      Map<String, String> settings = TopicGuardOperator.forbidOffsetReset(input);
      if (settings != null) {
        rows = rows.transform("TopicGuard: " + state, rows.getType(),
            new TopicGuardOperator(settings, options.get("topic")));
      }
      if (options.containsKey("follow-clock")) {
        rows = rows.transform("FollowClock", rows.getType(),
            new FollowClockOperator(settings, lag));
      }
      if (options.containsKey("arrival")) {
        rows = rows.transform("Arrival: " + state, type,
            new ArrivalOperator(options.get("arrival").equals("rowtime"), lag));
      }
      return rows;
    }

    @Override
    public void applySourceWatermark() {}

    @Override
    public DynamicTableSource copy() {
      return this;
    }

    @Override
    public String asSummaryString() {
      return "bridge";
    }
  }
}
