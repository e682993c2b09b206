// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.LocalDate;
import org.apache.flink.api.common.serialization.SerializationSchema;
import org.apache.flink.table.data.RowData;

/** Writes a row as a message, or as its key. */
final class Encoder implements SerializationSchema<RowData> {
  enum Syntax {
    JSON,
    /** The last column is _deleted, which is written only if it is true. */
    CHANGES,
    /** The message is the text or the bytes of the only column. */
    VERBATIM,
    /** The same for a line of a file. */
    LINE
  }

  private static final long serialVersionUID = 1;

  private final String descriptor;
  private final Syntax syntax;

  Encoder(String descriptor, Syntax syntax) {
    this.descriptor = descriptor;
    this.syntax = syntax;
  }

  @Override
  public byte[] serialize(RowData row) {
    Type columns = Type.of(descriptor);
    if (syntax == Syntax.VERBATIM || syntax == Syntax.LINE) {
      Object value = valueAt(row, 0, columns.child(0));
      byte[] bytes = value == null ? null : Text.toBytes(columns.child(0), value);
      return syntax == Syntax.LINE ? checkLine(bytes) : bytes;
    }
    int count = columns.children.size();
    if (syntax == Syntax.CHANGES && !row.getBoolean(count - 1)) {
      count--;
    }
    StringBuilder text = new StringBuilder("{");
    try {
      for (int i = 0; i < count; i++) {
        Json.quote(Json.separate(text), columns.names.get(i)).append(':');
        Json.write(text, columns.child(i), valueAt(row, i, columns.child(i)));
      }
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
    return text.append('}').toString().getBytes(StandardCharsets.UTF_8);
  }

  private static byte[] checkLine(byte[] bytes) {
    if (bytes == null) {
      throw new IllegalArgumentException("NULL cannot be written as text or raw bytes");
    }
    for (byte one : bytes) {
      if (one == '\n') {
        throw new IllegalArgumentException(
            "a value contains a line break, so it cannot be written as one line");
      }
    }
    return bytes;
  }

  private static Object valueAt(RowData row, int index, Type type) {
    if (row.isNullAt(index)) {
      return null;
    }
    return switch (type.kind) {
      case BOOLEAN -> row.getBoolean(index);
      case TINYINT -> row.getByte(index);
      case SMALLINT -> row.getShort(index);
      case INTEGER -> row.getInt(index);
      case BIGINT -> row.getLong(index);
      case FLOAT -> row.getFloat(index);
      case DOUBLE -> row.getDouble(index);
      case DECIMAL, UNSIGNED -> row.getDecimal(index, type.precision, type.scale).toBigDecimal();
      case DATE -> LocalDate.ofEpochDay(row.getInt(index));
      case TIMESTAMP, TIMESTAMPTZ -> row.getTimestamp(index, 6).toLocalDateTime();
      default -> row.getString(index).toString();
    };
  }
}
