// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.util.List;
import java.util.Set;
import org.apache.flink.api.common.serialization.DeserializationSchema;
import org.apache.flink.api.common.serialization.SerializationSchema;
import org.apache.flink.configuration.ConfigOption;
import org.apache.flink.configuration.ConfigOptions;
import org.apache.flink.configuration.ReadableConfig;
import org.apache.flink.table.api.ValidationException;
import org.apache.flink.table.connector.ChangelogMode;
import org.apache.flink.table.connector.format.DecodingFormat;
import org.apache.flink.table.connector.format.EncodingFormat;
import org.apache.flink.table.connector.sink.DynamicTableSink;
import org.apache.flink.table.connector.source.DynamicTableSource;
import org.apache.flink.table.data.RowData;
import org.apache.flink.table.factories.DeserializationFormatFactory;
import org.apache.flink.table.factories.DynamicTableFactory;
import org.apache.flink.table.factories.SerializationFormatFactory;
import org.apache.flink.table.types.DataType;

/** The format "quorate", which reads and writes messages by the rules of the built-in engine. */
public final class Format implements DeserializationFormatFactory, SerializationFormatFactory {
  /** The same number as kLibraryVersion in flink/tables.cc. */
  private static final int LIBRARY_VERSION = 3;
  /** That of the previous release, whose workers may still submit jobs during an upgrade. */
  private static final int LIBRARY_VERSION_MIN = 3;

  private static final ConfigOption<Integer> VERSION =
      ConfigOptions.key("version").intType().noDefaultValue();
  /** The descriptor of a struct with the columns. */
  private static final ConfigOption<String> COLUMNS =
      ConfigOptions.key("columns").stringType().noDefaultValue();
  /** A Decoder.Syntax or an Encoder.Syntax. */
  private static final ConfigOption<String> SYNTAX =
      ConfigOptions.key("syntax").stringType().noDefaultValue();
  private static final ConfigOption<Json.Dialect> TIMESTAMPS =
      ConfigOptions.key("timestamps").enumType(Json.Dialect.class).defaultValue(Json.Dialect.ZONED);
  private static final ConfigOption<Boolean> SKIP =
      ConfigOptions.key("skip").booleanType().defaultValue(false);
  /** The indexes of the columns of a changelog's primary key, separated by semicolons. */
  private static final ConfigOption<List<Integer>> KEY =
      ConfigOptions.key("key").intType().asList().defaultValues();
  /** The name of the column from which an extra last column, the rowtime, is derived. */
  private static final ConfigOption<String> TIME =
      ConfigOptions.key("time").stringType().noDefaultValue();

  @Override
  public String factoryIdentifier() {
    return "quorate";
  }

  @Override
  public Set<ConfigOption<?>> requiredOptions() {
    return Set.of(VERSION, COLUMNS, SYNTAX);
  }

  @Override
  public Set<ConfigOption<?>> optionalOptions() {
    return Set.of(TIMESTAMPS, SKIP, KEY, TIME);
  }

  @Override
  public DecodingFormat<DeserializationSchema<RowData>> createDecodingFormat(
      DynamicTableFactory.Context table, ReadableConfig options) {
    checkVersion(options);
    Decoder.Options decoding = new Decoder.Options(options.get(COLUMNS),
        Decoder.Syntax.valueOf(options.get(SYNTAX)), options.get(TIMESTAMPS), options.get(SKIP),
        options.get(KEY), options.get(TIME));
    return new DecodingFormat<>() {
      @Override
      public DeserializationSchema<RowData> createRuntimeDecoder(
          DynamicTableSource.Context context, DataType row) {
        return new Decoder(decoding, context.createTypeInformation(row));
      }

      @Override
      public ChangelogMode getChangelogMode() {
        return ChangelogMode.insertOnly();
      }
    };
  }

  @Override
  public EncodingFormat<SerializationSchema<RowData>> createEncodingFormat(
      DynamicTableFactory.Context table, ReadableConfig options) {
    checkVersion(options);
    return new EncodingFormat<>() {
      @Override
      public SerializationSchema<RowData> createRuntimeEncoder(
          DynamicTableSink.Context context, DataType row) {
        return new Encoder(options.get(COLUMNS), Encoder.Syntax.valueOf(options.get(SYNTAX)));
      }

      @Override
      public ChangelogMode getChangelogMode() {
        return ChangelogMode.insertOnly();
      }
    };
  }

  private static void checkVersion(ReadableConfig options) {
    if (options.get(VERSION) < LIBRARY_VERSION_MIN || options.get(VERSION) > LIBRARY_VERSION) {
      throw new ValidationException("quorate-flink.jar belongs to another release of Quorate than "
          + "the stream worker. Build it from the worker's release, and restart Flink");
    }
  }
}
