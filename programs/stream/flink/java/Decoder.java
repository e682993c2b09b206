// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.io.Serializable;
import java.math.BigDecimal;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.util.Arrays;
import java.util.List;
import org.apache.flink.api.common.serialization.DeserializationSchema;
import org.apache.flink.api.common.typeinfo.TypeInformation;
import org.apache.flink.metrics.Counter;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonParser;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonProcessingException;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonToken;
import org.apache.flink.table.data.DecimalData;
import org.apache.flink.table.data.GenericRowData;
import org.apache.flink.table.data.RowData;
import org.apache.flink.table.data.StringData;
import org.apache.flink.table.data.TimestampData;
import org.apache.flink.util.Collector;

/** Parses a message, or its key, in one pass. A message gives all of its rows or none. */
final class Decoder implements DeserializationSchema<RowData> {
  enum Syntax {
    JSON,
    /** The message is the value of the only column, a VARCHAR or a BLOB. */
    VERBATIM,
    /** The last column is _deleted. A tombstone gives a deletion whose key is null. */
    UPSERT,
    DEBEZIUM,
    /** The last column gets the whole key, and the others the primary key that it holds. */
    KEY,
    DEBEZIUM_KEY
  }

  record Options(String columns, Syntax syntax, Json.Dialect dialect, boolean skips,
      List<Integer> key, String time) implements Serializable {}

  private static final long serialVersionUID = 1;
  private static final int QUOTED_CHARACTERS_MAX = 200;
  /** A row without a time needs a valid rowtime, which must not advance the watermark. */
  private static final long ROWTIME_OF_NULL = 1;
  private static final String UNAVAILABLE = "__debezium_unavailable_value";
  private static final String UNAVAILABLE_BYTES = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==";

  private final Options options;
  private final TypeInformation<RowData> rowType;
  private transient Type columns;
  private transient int timeIndex;
  private transient Counter skipped;

  Decoder(Options options, TypeInformation<RowData> rowType) {
    this.options = options;
    this.rowType = rowType;
  }

  @Override
  public void open(InitializationContext context) {
    columns = Type.of(options.columns);
    timeIndex = options.time == null ? -1 : columns.indexOf(options.time);
    skipped = options.skips ? context.getMetricGroup().counter("skipped") : null;
  }

  @Override
  public void deserialize(byte[] message, Collector<RowData> output) throws IOException {
    List<Object[]> rows;
    try {
      rows = parse(message);
    } catch (JsonProcessingException error) {
      reject(message, error.getOriginalMessage());
      return;
    } catch (IllegalArgumentException | ArithmeticException error) {
      reject(message, error.getMessage());
      return;
    }
    for (Object[] values : rows) {
      GenericRowData row = new GenericRowData(values.length + (timeIndex < 0 ? 0 : 1));
      for (int i = 0; i < values.length; i++) {
        row.setField(i, internal(values[i], columns.child(i)));
      }
      if (timeIndex >= 0) {
        TimestampData time = (TimestampData) row.getField(timeIndex);
        long millis = time == null ? ROWTIME_OF_NULL : time.getMillisecond();
        row.setField(values.length, TimestampData.fromEpochMillis(millis));
      }
      output.collect(row);
    }
  }

  private void reject(byte[] message, String reason) throws IOException {
    if (!options.skips) {
      String text = Text.fromBytes(Type.Kind.VARCHAR, message);
      throw new IOException("cannot read a message: " + reason + "\n  "
          + text.substring(0, Math.min(text.length(), QUOTED_CHARACTERS_MAX)));
    }
    skipped.inc();
  }

  private List<Object[]> parse(byte[] message) throws IOException {
    if (options.syntax == Syntax.VERBATIM) {
      return only(new Object[] {message == null ? null : verbatim(message)});
    }
    if (options.syntax == Syntax.KEY || options.syntax == Syntax.DEBEZIUM_KEY) {
      return only(parseKey(message));
    }
    if (message == null || message.length == 0) {
      return options.syntax == Syntax.JSON ? List.of() : only(change(emptyRow(), true));
    }
    try (JsonParser parser = Json.parser(message)) {
      if (!parser.hasCurrentToken()) {
        return List.of();
      }
      List<Object[]> rows = options.syntax == Syntax.DEBEZIUM ? readEvent(parser)
                                                              : only(readRow(parser));
      if (parser.nextToken() != null) {
        throw new IllegalArgumentException("the JSON object is followed by more text");
      }
      return rows;
    }
  }

  private String verbatim(byte[] message) {
    String text = columns.child(0).kind == Type.Kind.BLOB ? Text.fromBytes(Type.Kind.BLOB, message)
                                                          : Text.decode(message);
    if (text == null) {
      throw new IllegalArgumentException("it is not UTF-8; use format = 'raw'");
    }
    return text;
  }

  private Object[] readRow(JsonParser parser) throws IOException {
    Object[] row = Json.readFields(parser, columns, options.dialect);
    return options.syntax == Syntax.UPSERT ? change(row, Boolean.TRUE.equals(row[row.length - 1]))
                                           : row;
  }

  private List<Object[]> readEvent(JsonParser parser) throws IOException {
    if (parser.hasToken(JsonToken.VALUE_NULL)) {
      return only(change(emptyRow(), true));
    }
    String operation = "";
    Object[] before = null;
    Object[] after = null;
    List<Object[]> payload = null;
    boolean isObject = parser.isExpectedStartObjectToken();
    for (String name; isObject && (name = parser.nextFieldName()) != null; ) {
      boolean isRow = parser.nextToken() == JsonToken.START_OBJECT;
      switch (Text.asciiLowerCase(name)) {
        case "op" -> operation = parser.getText();
        case "before" -> before = isRow ? readRow(parser) : null;
        case "after" -> after = isRow ? readRow(parser) : null;
        case "payload" -> payload = readEvent(parser);
        default -> { }
      }
      parser.skipChildren();
    }
    return payload != null && operation.isEmpty() ? payload : changesOf(operation, before, after);
  }

  private List<Object[]> changesOf(String operation, Object[] before, Object[] after) {
    if (operation.equals("d") && hasKey(before)) {
      return only(change(before, true));
    }
    if (!List.of("c", "r", "u").contains(operation) || !hasKey(after)) {
      throw new IllegalArgumentException(
          "it is not a Debezium event c, r, u or d whose row has the whole key");
    }
    if (Arrays.stream(after).anyMatch(Decoder::isUnavailable)) {
      throw new IllegalArgumentException(
          "the event lacks an unchanged value. In Postgres, set REPLICA IDENTITY FULL");
    }
    if (hasKey(before) && options.key.stream().anyMatch(i -> !before[i].equals(after[i]))) {
      return List.of(change(before, true), change(after, false));
    }
    return only(change(after, false));
  }

  private static boolean isUnavailable(Object value) {
    return value instanceof String text && (text.equals(UNAVAILABLE)
        || text.equals(UNAVAILABLE_BYTES) || text.contains('"' + UNAVAILABLE + '"'));
  }

  private boolean hasKey(Object[] row) {
    return row != null && options.key.stream().allMatch(i -> row[i] != null);
  }

  /** A key is an object with all columns of the primary key, or the value of the only one. */
  private Object[] parseKey(byte[] key) throws IOException {
    Object[] row = emptyRow();
    int last = row.length - 1;
    if (key == null) {
      return row;
    }
    Object[] fields = last > 0 ? keyObject(key) : null;
    if (hasKey(fields)) {
      row = fields;
    } else if (last == 1 && key.length > 0 && options.syntax == Syntax.KEY) {
      try (JsonParser parser = Json.parser(bareKey(key))) {
        row[0] = Json.read(parser, columns.child(0), options.dialect);
      }
    }
    row[last] = Text.fromBytes(columns.child(last).kind, key);
    return row;
  }

  private Object[] keyObject(byte[] key) throws IOException {
    if (key.length == 0 || key[0] != '{') {
      return null;
    }
    try (JsonParser whole = Json.parser(key); JsonParser envelope = Json.parser(key)) {
      Object[] row = readRow(whole);
      for (String name; !hasKey(row) && (name = envelope.nextFieldName()) != null; ) {
        if (envelope.nextToken() == JsonToken.START_OBJECT && name.equals("payload")) {
          row = readRow(envelope);
        }
        envelope.skipChildren();
      }
      return row;
    } catch (JsonProcessingException notJson) {
      return null;
    }
  }

  /** Returns the key as a JSON string, which it may be already. */
  private static String bareKey(byte[] key) throws IOException {
    String text = Text.fromBytes(Type.Kind.VARCHAR, key);
    String quoted = Json.quote(new StringBuilder(), text).toString();
    if (key[0] != '"') {
      return quoted;
    }
    try (JsonParser parser = Json.parser(key)) {
      return parser.nextToken() == null ? text : quoted;
    } catch (JsonProcessingException notJson) {
      return quoted;
    }
  }

  private Object[] emptyRow() {
    return new Object[columns.children.size()];
  }

  private static Object[] change(Object[] row, boolean isDeletion) {
    row[row.length - 1] = isDeletion;
    return row;
  }

  private static List<Object[]> only(Object[] row) {
    return List.<Object[]>of(row);
  }

  private static Object internal(Object value, Type type) {
    if (value instanceof String text) {
      return StringData.fromString(text);
    }
    if (value instanceof LocalDateTime time) {
      return TimestampData.fromLocalDateTime(time);
    }
    if (value instanceof LocalDate date) {
      return (int) date.toEpochDay();
    }
    if (value instanceof BigDecimal number) {
      return DecimalData.fromBigDecimal(number, type.precision, type.scale);
    }
    return value;
  }

  @Override
  public RowData deserialize(byte[] message) {
    throw new UnsupportedOperationException("a message may have any number of rows");
  }

  @Override
  public boolean isEndOfStream(RowData row) {
    return false;
  }

  @Override
  public TypeInformation<RowData> getProducedType() {
    return rowType;
  }
}
