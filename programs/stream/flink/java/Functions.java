// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.math.RoundingMode;
import java.nio.charset.StandardCharsets;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.ZoneOffset;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.function.BinaryOperator;
import java.util.function.IntUnaryOperator;
import java.util.function.LongBinaryOperator;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonParser;
import org.apache.flink.util.MathUtils;

/**
 * The frequent functions of DuckDB that Flink lacks or defines differently, and those that the
 * planner needs itself. The table in kernel/flink/expression.cc has their argument types.
 */
final class Functions {
  /** Flink supports the years 1 to 9999. */
  private static final long MICROS_MIN = -62_135_596_800_000_000L;
  private static final long MICROS_MAX = 253_402_300_799_999_999L;

  private Functions() {}

  static Object call(String name, Type type, Object[] a) throws IOException {
    return switch (name) {
      case "pack" -> Json.encode(type, a);
      case "concat" -> present(a).map(String.class::cast).collect(Collectors.joining());
      case "greatest" -> present(a).max(Functions::compare).orElse(null);
      case "least" -> present(a).min(Functions::compare).orElse(null);
      case "sort_key" -> sortKey(a[0], (Boolean) a[1], (Boolean) a[2]);
      case "key_hash" -> MathUtils.bitMix(keyHash(a[0], Type.of((String) a[1])));
      default -> hasNull(a) ? null : callStrict(name, type, a);
    };
  }

  private static Object callStrict(String name, Type type, Object[] a) throws IOException {
    return switch (name) {
      case "error" -> throw new IllegalArgumentException((String) a[0]);
      case "member" -> member((String) a[0], (Integer) a[1], type);
      case "compare" -> compare(a[0], a[1]);
      case "comparable" -> comparable((Number) a[0]);
      case "cast" -> cast(a[0], type);
      case "read_headers" -> readHeaders((Map<?, ?>) a[0], type.child(0));
      case "write_headers" -> writeHeaders((String) a[0], Type.of((String) a[1]).child(0));

      case "+" -> compute(type, a, Math::addExact, BigDecimal::add);
      case "-" -> compute(type, a.length == 1 ? new Object[] {0, a[0]} : a, Math::subtractExact,
          BigDecimal::subtract);
      case "*" -> compute(type, a, Math::multiplyExact, BigDecimal::multiply);
      case "//" -> type.fit(whole(a[1]) == -1 ? Math.negateExact(whole(a[0]))
                                              : whole(a[0]) / whole(a[1]));
      case "%" -> type.fit(whole(a[0]) % whole(a[1]));
      case "abs" -> type.fit(decimal(a[0]).abs());
      case "floor" -> type.fit(decimal(a[0]).setScale(0, RoundingMode.FLOOR));
      case "ceil" -> type.fit(decimal(a[0]).setScale(0, RoundingMode.CEILING));
      case "round" -> round(a[0], a.length == 1 ? 0 : (Integer) a[1], type);
      case "sqrt" -> Math.sqrt((Double) a[0]);

      // Java's own methods for strings have special rules, as for the final sigma.
      case "lower" -> mapLetters((String) a[0], Character::toLowerCase);
      case "upper" -> mapLetters((String) a[0], c -> c == 0xdf ? 0x1e9e : Character.toUpperCase(c));
      case "trim" -> trim((String) a[0]);
      case "substring", "substr" ->
          substring((String) a[0], whole(a[1]), a.length == 2 ? Integer.MAX_VALUE : whole(a[2]));
      case "left" -> slice((String) a[0], 0, count((String) a[0], whole(a[1])));
      case "right" -> right((String) a[0], whole(a[1]));
      case "replace" ->
          a[1].equals("") ? a[0] : ((String) a[0]).replace((String) a[1], (String) a[2]);

      default -> callForTime(name, type, a);
    };
  }

  private static Object callForTime(String name, Type type, Object[] a) {
    if (a[0] instanceof String unit) {
      return switch (name) {
        case "date_trunc" -> ((LocalDateTime) a[1]).truncatedTo(unitOf(unit));
        case "date_diff" -> unitsSinceEpoch(unit, (LocalDateTime) a[2])
            - unitsSinceEpoch(unit, (LocalDateTime) a[1]);
        default -> throw new UnsupportedOperationException(name);
      };
    }
    if (name.equals("epoch_ms") && a[0] instanceof Number millis) {
      return timestamp(Math.multiplyExact(millis.longValue(), 1000));
    }
    LocalDateTime time = (LocalDateTime) a[0];
    return switch (name) {
      case "window_begin" -> timestamp(micros(time) - Math.floorMod(micros(time), whole(a[1])));
      case "epoch" -> micros(time) / 1e6;
      case "epoch_ms" -> (micros(time) + (micros(time) < 0 ? -500 : 500)) / 1000;
      case "epoch_us" -> micros(time);
      case "year" -> type.fit(time.getYear());
      case "month" -> type.fit(time.getMonthValue());
      case "day" -> type.fit(time.getDayOfMonth());
      case "dayofweek" -> type.fit(time.getDayOfWeek().getValue() % 7);
      case "hour" -> type.fit(time.getHour());
      case "minute" -> type.fit(time.getMinute());
      case "second" -> type.fit(time.getSecond());
      default -> throw new UnsupportedOperationException(name);
    };
  }

  private static boolean hasNull(Object[] values) {
    for (Object value : values) {
      if (value == null) {
        return true;
      }
    }
    return false;
  }

  private static Stream<Object> present(Object[] values) {
    return Arrays.stream(values).filter(Objects::nonNull);
  }

  private static Object member(String encoded, int index, Type type) throws IOException {
    if (encoded.startsWith(DuckDb.FAILURE)) {
      throw new IllegalArgumentException(encoded.substring(DuckDb.FAILURE.length()));
    }
    return Json.member(encoded, index, type);
  }

  /**
   * Returns equal hashes for the keys that Python finds equal, such as 0 and -0, or maps in
   * another order. It decides the key group of saved state, so it must not change.
   */
  private static int keyHash(Object value, Type type) throws IOException {
    if (value instanceof Number number) {
      return Double.hashCode(number.doubleValue() + 0.0);
    }
    if (value == null || !(type.isNested() || type.kind == Type.Kind.JSON)) {
      return value == null ? 0 : Text.of(value).hashCode();
    }
    int sum = 0;
    try (JsonParser parser = Json.parser((String) value)) {
      for (int i = 0; type.isNested() && !parser.nextValue().isStructEnd(); i++) {
        Object member = Json.read(parser, type.child(i), Json.Dialect.ENCODED);
        sum += MathUtils.bitMix(keyHash(member, type.child(i)));
      }
      for (; !type.isNested() && parser.hasCurrentToken(); parser.nextToken()) {
        sum += MathUtils.bitMix(switch (parser.currentToken()) {
          case VALUE_NUMBER_INT, VALUE_NUMBER_FLOAT, VALUE_TRUE, VALUE_FALSE ->
              keyHash(parser.getValueAsDouble(), type);
          case VALUE_NULL -> 0;
          default -> parser.getText().hashCode();
        });
      }
    }
    return sum;
  }

  // ---- Order

  /** NaN is larger than all other numbers, -0 equals 0, and strings are ordered by code points. */
  @SuppressWarnings("unchecked")
  private static int compare(Object left, Object right) {
    if (left instanceof Double || left instanceof Float) {
      return Double.compare(((Number) left).doubleValue() + 0.0,
          ((Number) right).doubleValue() + 0.0);
    }
    if (left instanceof String text) {
      return Arrays.compareUnsigned(text.getBytes(StandardCharsets.UTF_8),
          ((String) right).getBytes(StandardCharsets.UTF_8));
    }
    return ((Comparable<Object>) left).compareTo(right);
  }

  private static Object comparable(Number number) {
    if (Double.isNaN(number.doubleValue())) {
      throw new IllegalArgumentException("Flink cannot use NaN in a key or an order");
    }
    return number instanceof Float single ? (Object) (single + 0.0f) : number.doubleValue() + 0.0;
  }

  /** Returns hexadecimal digits that sort like the value. No key is a prefix of another one. */
  private static String sortKey(Object value, boolean isDescending, boolean hasNullsFirst) {
    if (value == null) {
      return hasNullsFirst ? "0" : "2";
    }
    byte[] bytes;
    if (value instanceof String text) {
      byte[] letters = text.getBytes(StandardCharsets.UTF_8);
      bytes = new byte[letters.length + 1];
      for (int i = 0; i < letters.length; i++) {
        bytes[i] = (byte) (letters[i] + 1);  // 0 ends the text, and UTF-8 has no byte 0xff
      }
    } else {
      bytes = ordinal(value).add(BigInteger.ONE.shiftLeft(129)).toByteArray();
    }
    for (int i = 0; isDescending && i < bytes.length; i++) {
      bytes[i] ^= (byte) 0xff;
    }
    return "1" + HexFormat.of().formatHex(bytes);
  }

  private static BigInteger ordinal(Object value) {
    if (value instanceof BigDecimal number) {
      return number.unscaledValue();
    }
    if (value instanceof Double || value instanceof Float) {
      long bits = Double.doubleToLongBits(((Number) value).doubleValue() + 0.0);
      return BigInteger.valueOf(bits < 0 ? bits ^ Long.MAX_VALUE : bits);
    }
    if (value instanceof Boolean truth) {
      return truth ? BigInteger.ONE : BigInteger.ZERO;
    }
    if (value instanceof LocalDate date) {
      return BigInteger.valueOf(date.toEpochDay());
    }
    return BigInteger.valueOf(value instanceof LocalDateTime time ? micros(time) : whole(value));
  }

  // ---- Numbers

  private static long whole(Object number) {
    return ((Number) number).longValue();
  }

  private static BigDecimal decimal(Object number) {
    return number instanceof BigDecimal exact ? exact : BigDecimal.valueOf(whole(number));
  }

  private static Object compute(Type type, Object[] operands, LongBinaryOperator forIntegers,
      BinaryOperator<BigDecimal> forDecimals) {
    if (type.kind == Type.Kind.DECIMAL) {
      return type.fit(forDecimals.apply(decimal(operands[0]), decimal(operands[1])));
    }
    return type.fit(forIntegers.applyAsLong(whole(operands[0]), whole(operands[1])));
  }

  /** Rounds a tie away from zero. */
  static double round(double number) {
    double floor = Math.floor(Math.abs(number));
    return Math.copySign(Math.abs(number) - floor < 0.5 ? floor : floor + 1, number);
  }

  private static Object round(Object number, int digits, Type type) {
    if (!(number instanceof Double value)) {
      int scale = Math.max(Math.min(digits, 38), -39);
      return type.fit(decimal(number).setScale(scale, RoundingMode.HALF_UP));
    }
    double unit = Math.pow(10, Math.abs((double) digits));
    double rounded = digits < 0 ? round(value / unit) * unit : round(value * unit) / unit;
    if (Double.isFinite(rounded)) {
      return rounded;
    }
    return digits < 0 && Double.isFinite(value) ? 0.0 : value;
  }

  private static Object cast(Object value, Type type) {
    if (type.kind == Type.Kind.VARCHAR) {
      return Text.of(value);
    }
    if (value instanceof LocalDateTime time) {
      return time.toLocalDate();
    }
    if (value instanceof LocalDate date) {
      return date.atStartOfDay();
    }
    if (value instanceof Double number) {
      if (!Double.isFinite(number)) {
        throw type.misfit(number);
      }
      return type.fit(new BigDecimal(Math.rint(number)));
    }
    return value instanceof BigDecimal number ? type.fit(number) : type.fit(whole(value));
  }

  // ---- Text, in which positions count code points

  private static String mapLetters(String text, IntUnaryOperator map) {
    StringBuilder result = new StringBuilder(text.length());
    for (int at = 0; at < text.length(); at = text.offsetByCodePoints(at, 1)) {
      result.appendCodePoint(map.applyAsInt(text.codePointAt(at)));
    }
    return result.toString();
  }

  private static String trim(String text) {
    int begin = 0;
    int end = text.length();
    while (begin < end && Character.getType(text.charAt(begin)) == Character.SPACE_SEPARATOR) {
      begin++;
    }
    while (begin < end && Character.getType(text.charAt(end - 1)) == Character.SPACE_SEPARATOR) {
      end--;
    }
    return text.substring(begin, end);
  }

  private static int length(String text) {
    return text.codePointCount(0, text.length());
  }

  /** A negative count stands for all but that many characters. */
  private static long count(String text, long count) {
    return count < 0 ? Math.max(length(text) + count, 0) : Math.min(count, length(text));
  }

  private static String right(String text, long count) {
    return slice(text, length(text) - count(text, count), length(text));
  }

  private static String substring(String text, long position, long length) {
    long begin = position < 0 ? length(text) + position : position - 1;
    long end = Math.addExact(begin, length);
    return slice(text, Math.min(begin, end), Math.max(begin, end));
  }

  private static String slice(String text, long begin, long end) {
    return text.substring(offsetOf(text, begin), offsetOf(text, end));
  }

  private static int offsetOf(String text, long position) {
    return text.offsetByCodePoints(0, (int) Math.max(0, Math.min(position, length(text))));
  }

  // ---- Time

  static LocalDateTime timestamp(double micros) {
    return timestamp(Double.isNaN(micros) ? Long.MAX_VALUE : (long) micros);
  }

  static LocalDateTime timestamp(long micros) {
    if (micros < MICROS_MIN || micros > MICROS_MAX) {
      throw new IllegalArgumentException("a time must be in the years 1 to 9999");
    }
    return LocalDateTime.ofEpochSecond(Math.floorDiv(micros, 1_000_000),
        Math.floorMod(micros, 1_000_000) * 1000, ZoneOffset.UTC);
  }

  static long micros(LocalDateTime time) {
    return time.toEpochSecond(ZoneOffset.UTC) * 1_000_000 + time.getNano() / 1000;
  }

  private static ChronoUnit unitOf(String unit) {
    return switch (unit) {
      case "second" -> ChronoUnit.SECONDS;
      case "minute" -> ChronoUnit.MINUTES;
      case "hour" -> ChronoUnit.HOURS;
      default -> ChronoUnit.DAYS;
    };
  }

  private static long unitsSinceEpoch(String unit, LocalDateTime time) {
    long seconds = unitOf(unit).getDuration().getSeconds();
    return Math.floorDiv(time.toEpochSecond(ZoneOffset.UTC), seconds);
  }

  // ---- The headers of a Kafka message

  private static String readHeaders(Map<?, ?> headers, Type valueType) {
    StringBuilder text = new StringBuilder("{");
    new TreeMap<>(headers).forEach((name, value) -> {
      Json.quote(Json.separate(text), (String) name).append(':');
      Json.append(text, valueType,
          value == null ? null : Text.fromBytes(valueType.kind, (byte[]) value));
    });
    return text.append('}').toString();
  }

  private static Map<String, byte[]> writeHeaders(String encoded, Type type) throws IOException {
    Map<String, byte[]> headers = new HashMap<>();
    try (JsonParser parser = Json.parser(encoded)) {
      while (!parser.nextValue().isStructEnd()) {
        Object value = Json.read(parser, type, Json.Dialect.ENCODED);
        headers.put(parser.currentName(), value == null ? null : Text.toBytes(type, value));
      }
    }
    return headers;
  }
}
