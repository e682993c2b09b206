// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.math.BigDecimal;
import java.math.RoundingMode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonParser;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonToken;
import org.apache.flink.table.api.DataTypes;
import org.apache.flink.table.types.DataType;

/**
 * A type of DuckDB. The file kernel/flink/types.h says how it is described, and how Flink holds
 * its values. In Java, a value has the default class of its Flink type, such as LocalDateTime.
 */
final class Type {
  enum Kind {
    BOOLEAN, TINYINT, SMALLINT, INTEGER, BIGINT, FLOAT, DOUBLE, DECIMAL, UNSIGNED, DATE, TIMESTAMP,
    TIMESTAMPTZ, VARCHAR, JSON, BLOB, UUID, STRUCT, TUPLE, LIST, MAP,
    /** The headers of a Kafka message, as Flink's sink needs them. */
    HEADERS,
    /** A type that only DuckDB can parse, such as INTERVAL. */
    OTHER
  }

  private static final Map<String, Type> KNOWN = new ConcurrentHashMap<>();
  private static final Map<String, Integer> UNSIGNED_BITS =
      Map.of("UTINYINT", 8, "USMALLINT", 16, "UINTEGER", 32, "UBIGINT", 64);

  final Kind kind;
  /** The name in DuckDB's SQL, or only the kind if the type is nested. */
  final String name;
  final List<String> names = new ArrayList<>();
  final List<Type> children = new ArrayList<>();
  private final Map<String, Integer> indexes = new HashMap<>();
  int precision = 38;
  int scale;

  static Type of(String descriptor) {
    Type type = KNOWN.get(descriptor);
    if (type != null) {
      return type;
    }
    try (JsonParser parser = Json.parser(descriptor)) {
      type = new Type(parser);
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
    KNOWN.put(descriptor, type);
    return type;
  }

  private Type(JsonParser parser) throws IOException {
    if (!parser.currentToken().isStructStart()) {
      name = parser.getText();
      kind = scalarKind();
      return;
    }
    while (!parser.nextToken().isStructEnd()) {
      if (parser.hasToken(JsonToken.FIELD_NAME)) {
        indexes.put(parser.currentName(), names.size());
        indexes.putIfAbsent(Text.asciiLowerCase(parser.currentName()), names.size());
        names.add(parser.currentName());
      } else {
        children.add(new Type(parser));
      }
    }
    if (parser.hasToken(JsonToken.END_OBJECT)) {
      kind = names.contains("") ? Kind.TUPLE : Kind.STRUCT;
    } else {
      kind = children.size() == 1 ? Kind.LIST : Kind.MAP;
    }
    name = kind.name();
  }

  private Kind scalarKind() {
    if (name.startsWith("DECIMAL(")) {
      String[] parts = name.split("[(,)]");
      precision = Integer.parseInt(parts[1]);
      scale = Integer.parseInt(parts[2]);
      return Kind.DECIMAL;
    }
    if (UNSIGNED_BITS.containsKey(name)) {
      precision = 20;
      return Kind.UNSIGNED;
    }
    for (Kind candidate : Kind.values()) {
      if (candidate.name().equals(name)) {
        return candidate;
      }
    }
    return name.equals("HUGEINT") ? Kind.DECIMAL : Kind.OTHER;
  }

  /** Returns the size of a DECIMAL or an UNSIGNED in DuckDB. */
  int decimalBytes() {
    if (kind == Kind.UNSIGNED) {
      return UNSIGNED_BITS.get(name) / Byte.SIZE;
    }
    if (precision <= 9) {
      return precision <= 4 ? 2 : 4;
    }
    return precision <= 18 ? 8 : 16;
  }

  boolean isNested() {
    return kind == Kind.STRUCT || !children.isEmpty();
  }

  /** Returns the index of the struct's field with this name in any case, or -1. */
  int indexOf(String field) {
    Integer index = indexes.get(field);
    return index != null ? index : indexes.getOrDefault(Text.asciiLowerCase(field), -1);
  }

  /** Returns the type of a struct's field, of a list's element, or of a map's value. */
  Type child(int index) {
    return children.get(names.isEmpty() ? children.size() - 1 : index);
  }

  DataType dataType() {
    return switch (kind) {
      case BOOLEAN -> DataTypes.BOOLEAN();
      case TINYINT -> DataTypes.TINYINT();
      case SMALLINT -> DataTypes.SMALLINT();
      case INTEGER -> DataTypes.INT();
      case BIGINT -> DataTypes.BIGINT();
      case FLOAT -> DataTypes.FLOAT();
      case DOUBLE -> DataTypes.DOUBLE();
      case DECIMAL, UNSIGNED -> DataTypes.DECIMAL(precision, scale);
      case DATE -> DataTypes.DATE();
      case TIMESTAMP, TIMESTAMPTZ -> DataTypes.TIMESTAMP(6);
      case HEADERS -> DataTypes.MAP(DataTypes.STRING(), DataTypes.BYTES());
      default -> DataTypes.STRING();
    };
  }

  /** Converts an integer to this numeric type. Throws if it is out of range. */
  Object fit(long number) {
    Number value = switch (kind) {
      case TINYINT -> Byte.valueOf((byte) number);
      case SMALLINT -> Short.valueOf((short) number);
      case INTEGER -> Integer.valueOf((int) number);
      case BIGINT -> Long.valueOf(number);
      default -> null;
    };
    if (value == null) {
      return fit(BigDecimal.valueOf(number));
    }
    if (value.longValue() != number) {
      throw misfit(number);
    }
    return value;
  }

  /** Rounds a number to this numeric type. Throws if it is out of range. */
  Object fit(BigDecimal number) {
    if (kind == Kind.FLOAT) {
      return number.floatValue();
    }
    if (kind == Kind.DOUBLE) {
      return number.doubleValue();
    }
    // A number such as 1e999999999 would take minutes to expand.
    if (number.precision() - (long) number.scale() > 39 && number.signum() != 0) {
      throw misfit(number);
    }
    BigDecimal rounded = number.setScale(scale, RoundingMode.HALF_UP);
    int bits = rounded.unscaledValue().bitLength();
    boolean fits = switch (kind) {
      case DECIMAL -> rounded.precision() <= precision;
      case UNSIGNED -> rounded.signum() >= 0 && bits <= UNSIGNED_BITS.get(name);
      default -> bits < Long.SIZE;
    };
    if (!fits) {
      throw misfit(number);
    }
    return kind == Kind.DECIMAL || kind == Kind.UNSIGNED ? rounded : fit(rounded.longValue());
  }

  /** Like fit(), but throws instead of rounding. */
  Object fitExactly(BigDecimal number) {
    BigDecimal shortest = number.stripTrailingZeros();
    if (shortest.scale() > scale) {
      throw misfit(number);
    }
    return fit(shortest);
  }

  IllegalArgumentException misfit(Object value) {
    return new IllegalArgumentException("the value " + value + " does not fit the type " + name);
  }
}
