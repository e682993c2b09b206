// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.UUID;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonParser;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonToken;

/** Converts between Flink's values (kernel/flink/types.h) and Python's (kernel/functions.h). */
final class Columns {
  static final int BATCH_ROWS_MAX = 2048;

  private Columns() {}

  /** Fields are matched by name, so a row that was saved before an edit may lack or add some. */
  static void writeArguments(Type struct, List<String> rows, Message message) throws IOException {
    List<Object> values = new ArrayList<>(rows.size());
    try (JsonParser parser = Json.parser(String.join("\n", rows))) {
      for (; parser.hasCurrentToken(); parser.nextToken()) {
        values.add(parse(struct, parser));
      }
    }
    message.reserve(4).putInt(values.size());
    writeFields(struct, values, message);
  }

  /** A nested value becomes an array of its members. Those of a map are pairs. */
  private static Object parse(Type type, JsonParser parser) throws IOException {
    if (parser.hasToken(JsonToken.VALUE_NULL)) {
      return null;
    }
    if (!type.isNested()) {
      return Text.parseCanonical(type, parser.getText());
    }
    if (type.kind == Type.Kind.STRUCT) {
      Object[] fields = new Object[type.children.size()];
      while (!parser.nextValue().isStructEnd()) {
        int index = type.indexOf(parser.currentName());
        if (index >= 0) {
          fields[index] = parse(type.child(index), parser);
        }
        parser.skipChildren();
      }
      return fields;
    }
    List<Object> members = new ArrayList<>();
    while (!parser.nextValue().isStructEnd()) {
      if (type.kind == Type.Kind.MAP) {
        Object key = Text.parseCanonical(type.children.get(0), parser.currentName());
        members.add(new Object[] {key, parse(type.child(0), parser)});
      } else {
        members.add(parse(type.child(0), parser));
      }
    }
    return members.toArray();
  }

  private static void writeFields(Type type, List<Object> rows, Message message) {
    for (int i = 0; i < type.children.size(); i++) {
      List<Object> column = new ArrayList<>(rows.size());
      for (Object row : rows) {
        column.add(((Object[]) row)[i]);
      }
      write(type.children.get(i), column, message);
    }
  }

  private static void write(Type type, List<Object> values, Message message) {
    boolean hasNulls = values.contains(null);
    ByteBuffer mask = message.reserve(1 + values.size()).put((byte) (hasNulls ? 1 : 0));
    if (hasNulls) {
      values.forEach(value -> mask.put((byte) (value == null ? 0 : 1)));
      values.removeIf(value -> value == null);
    }
    switch (type.kind) {
      case STRUCT -> writeFields(type, values, message);
      case LIST, MAP -> writeLists(type, values, message);
      case VARCHAR, JSON, BLOB ->
          message.putTexts(values.stream().map(value -> Text.toBytes(type, value)).toList());
      default -> values.forEach(value -> writeScalar(type, value, message.reserve(16)));
    }
  }

  private static void writeLists(Type type, List<Object> lists, Message message) {
    List<Object> members = new ArrayList<>();
    for (Object list : lists) {
      message.reserve(4).putInt(((Object[]) list).length);
      members.addAll(Arrays.asList((Object[]) list));
    }
    if (type.kind == Type.Kind.LIST) {
      write(type.child(0), members, message);
    } else {
      message.reserve(1).put((byte) 0);  // no pair is NULL
      writeFields(type, members, message);
    }
  }

  private static void writeScalar(Type type, Object value, ByteBuffer buffer) {
    switch (type.kind) {
      case BOOLEAN -> buffer.put((byte) ((Boolean) value ? 1 : 0));
      case TINYINT -> buffer.put((Byte) value);
      case SMALLINT -> buffer.putShort((Short) value);
      case INTEGER -> buffer.putInt((Integer) value);
      case BIGINT -> buffer.putLong((Long) value);
      case FLOAT -> buffer.putFloat((Float) value);
      case DOUBLE -> buffer.putDouble((Double) value);
      case DATE -> buffer.putInt((int) ((LocalDate) value).toEpochDay());
      case TIMESTAMP, TIMESTAMPTZ -> buffer.putLong(Functions.micros((LocalDateTime) value));
      case UUID -> {
        UUID uuid = UUID.fromString((String) value);
        buffer.putLong(uuid.getLeastSignificantBits());
        buffer.putLong(uuid.getMostSignificantBits() ^ Long.MIN_VALUE);
      }
      default -> {
        BigInteger unscaled = ((BigDecimal) value).unscaledValue();
        for (int i = 0; i < type.decimalBytes(); i++) {
          buffer.put(unscaled.shiftRight(Byte.SIZE * i).byteValue());
        }
      }
    }
  }

  /** Reads a column. A nested value is returned in its encoding. */
  static Object[] read(Type type, int count, ByteBuffer source) {
    if (source.get() == 0) {
      return readValues(type, count, source);
    }
    byte[] mask = Message.take(source, count);
    int valid = 0;
    for (byte isValid : mask) {
      valid += isValid;
    }
    var values = Arrays.asList(readValues(type, valid, source)).iterator();
    Object[] column = new Object[count];
    Arrays.setAll(column, row -> mask[row] == 0 ? null : values.next());
    return column;
  }

  private static Object[] readValues(Type type, int count, ByteBuffer source) {
    Object[] values = new Object[count];
    switch (type.kind) {
      case STRUCT -> {
        List<Object[]> fields = readFields(type, count, source);
        Object[] members = new Object[fields.size()];
        Arrays.setAll(values, row -> {
          Arrays.setAll(members, field -> fields.get(field)[row]);
          return Json.encode(type, members);
        });
      }
      case LIST, MAP -> readLists(type, values, source);
      case VARCHAR, JSON, BLOB -> {
        int[] sizes = readSizes(count, source);
        Arrays.setAll(values, row -> textOf(type, Message.take(source, sizes[row])));
      }
      default -> Arrays.setAll(values, row -> readScalar(type, source));
    }
    return values;
  }

  private static List<Object[]> readFields(Type type, int count, ByteBuffer source) {
    return type.children.stream().map(field -> read(field, count, source)).toList();
  }

  static int[] readSizes(int count, ByteBuffer source) {
    int[] sizes = new int[count];
    Arrays.setAll(sizes, i -> source.getInt());
    return sizes;
  }

  private static void readLists(Type type, Object[] lists, ByteBuffer source) {
    int[] sizes = readSizes(lists.length, source);
    if (type.kind == Type.Kind.MAP) {
      source.get();  // no pair is NULL
    }
    List<Object[]> columns = readFields(type, Arrays.stream(sizes).sum(), source);
    for (int row = 0, at = 0; row < lists.length; at += sizes[row++]) {
      StringBuilder text = new StringBuilder(type.kind == Type.Kind.MAP ? "{" : "[");
      for (int i = at; i < at + sizes[row]; i++) {
        Json.separate(text);
        if (type.kind == Type.Kind.MAP) {
          Json.quote(text, Text.of(columns.get(0)[i])).append(':');
        }
        Json.append(text, type.child(0), columns.get(columns.size() - 1)[i]);
      }
      lists[row] = text.append(type.kind == Type.Kind.MAP ? '}' : ']').toString();
    }
  }

  private static String textOf(Type type, byte[] bytes) {
    return type.kind == Type.Kind.BLOB ? Text.fromBytes(type.kind, bytes)
                                       : new String(bytes, StandardCharsets.UTF_8);
  }

  private static Object readScalar(Type type, ByteBuffer source) {
    return switch (type.kind) {
      case BOOLEAN -> source.get() != 0;
      case TINYINT -> source.get();
      case SMALLINT -> source.getShort();
      case INTEGER -> source.getInt();
      case BIGINT -> source.getLong();
      case FLOAT -> source.getFloat();
      case DOUBLE -> source.getDouble();
      case DATE -> LocalDate.ofEpochDay(source.getInt());
      case TIMESTAMP, TIMESTAMPTZ -> Functions.timestamp(source.getLong());
      case UUID -> {
        long low = source.getLong();
        yield new UUID(source.getLong() ^ Long.MIN_VALUE, low).toString();
      }
      default -> {
        byte[] bytes = new byte[type.decimalBytes()];
        for (int i = bytes.length - 1; i >= 0; i--) {
          bytes[i] = source.get();
        }
        boolean isUnsigned = type.kind == Type.Kind.UNSIGNED;
        BigInteger unscaled = isUnsigned ? new BigInteger(1, bytes) : new BigInteger(bytes);
        yield type.fit(new BigDecimal(unscaled, type.scale));
      }
    };
  }
}
