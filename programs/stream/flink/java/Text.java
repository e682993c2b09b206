// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.ByteArrayOutputStream;
import java.math.BigDecimal;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.time.DateTimeException;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.ZoneOffset;
import java.util.HexFormat;
import java.util.UUID;

/** Converts scalar values to and from text. DuckDB parses the spellings that are unusual. */
final class Text {
  private static final HexFormat HEX = HexFormat.of().withUpperCase();
  private static final Type ZONED = Type.of("\"TIMESTAMPTZ\"");

  private Text() {}

  static String of(Object value) {
    if (value instanceof BigDecimal number) {
      return number.toPlainString();
    }
    if (!(value instanceof LocalDateTime time)) {
      return value.toString();
    }
    String clock = time.toLocalTime().toString();
    int end = clock.length();
    while (time.getNano() != 0 && clock.charAt(end - 1) == '0') {
      end--;
    }
    return time.toLocalDate() + " " + clock.substring(0, end) + (end == 5 ? ":00" : "");
  }

  /** Returns the text that DuckDB's cast to VARCHAR gives, except for the spelling of a float. */
  static String display(Type type, Object value) {
    return type.kind == Type.Kind.TIMESTAMPTZ ? of(value) + "+00" : of(value);
  }

  /** Parses a value as a source does: it throws instead of rounding. */
  static Object parse(Type type, String text) {
    Object value = parseUsual(type, text);
    if (value != null) {
      return value;
    }
    if (type.kind == Type.Kind.DATE) {
      LocalDateTime time = (LocalDateTime) parse(Type.of("\"TIMESTAMP\""), text);
      if (!time.toLocalTime().equals(LocalTime.MIDNIGHT)) {
        throw type.misfit(text);
      }
      return time.toLocalDate();
    }
    return parseCanonical(type, DuckDb.cast(text, type));
  }

  /** Parses the text that DuckDB, Python or of() has written for a value of this type. */
  static Object parseCanonical(Type type, String text) {
    return switch (type.kind) {
      case BLOB, UUID, JSON, OTHER -> text;
      case TINYINT, SMALLINT, INTEGER, BIGINT -> type.fit(Long.parseLong(text));
      default -> {
        Object value = parseUsual(type, text);
        if (value == null) {
          throw new IllegalArgumentException("Flink cannot hold the " + type.name + " " + text);
        }
        yield value;
      }
    };
  }

  /** Parses a time that may have a zone, and converts it to UTC. */
  static Object parseZoned(String text) {
    return parse(ZONED, text);
  }

  private static Object parseUsual(Type type, String text) {
    try {
      return switch (type.kind) {
        case VARCHAR -> text;
        case BOOLEAN -> parseBoolean(text);
        case TINYINT, SMALLINT, INTEGER, BIGINT, DECIMAL, UNSIGNED -> parseExact(type, text);
        case FLOAT -> (Object) Float.parseFloat(javaFloat(text));
        case DOUBLE -> (Object) Double.parseDouble(javaFloat(text));
        case DATE -> text.length() == 10 ? parseDate(text) : null;
        case TIMESTAMP, TIMESTAMPTZ -> parseTime(text, type.kind == Type.Kind.TIMESTAMPTZ);
        case UUID -> text.length() == 36 && text.equalsIgnoreCase(uuid(text)) ? uuid(text) : null;
        default -> null;
      };
    } catch (NumberFormatException | DateTimeException | IndexOutOfBoundsException unusual) {
      return null;
    }
  }

  /** The engine accepts an exponent only for a DECIMAL. */
  private static Object parseExact(Type type, String text) {
    if (!type.name.startsWith("DECIMAL") && (text.contains("e") || text.contains("E"))) {
      throw type.misfit(text);
    }
    return type.fitExactly(new BigDecimal(text.strip()));
  }

  private static String uuid(String text) {
    try {
      return UUID.fromString(text).toString();
    } catch (IllegalArgumentException unusual) {
      return null;
    }
  }

  private static Boolean parseBoolean(String text) {
    return switch (text) {
      case "true" -> Boolean.TRUE;
      case "false" -> Boolean.FALSE;
      default -> null;
    };
  }

  private static String javaFloat(String text) {
    return switch (text) {
      case "nan", "-nan", "NaN" -> "NaN";
      case "inf", "Infinity" -> "Infinity";
      case "-inf", "-Infinity" -> "-Infinity";
      // Java would also accept 1f and 0x1p3.
      default -> text.chars().allMatch(c -> c <= '9' || c == 'e' || c == 'E') ? text : "";
    };
  }

  private static int digits(String text, int begin, int end) {
    int number = 0;
    for (int at = begin; at < end; at++) {
      char digit = text.charAt(at);
      if (digit < '0' || digit > '9') {
        throw new NumberFormatException();
      }
      number = number * 10 + digit - '0';
    }
    return number;
  }

  private static LocalDate parseDate(String text) {
    if (text.charAt(4) != '-' || text.charAt(7) != '-' || text.startsWith("0000")) {
      return null;
    }
    return LocalDate.of(digits(text, 0, 4), digits(text, 5, 7), digits(text, 8, 10));
  }

  /** Parses 2026-01-31T23:59:59, optionally with a fraction and with an offset from UTC. */
  private static LocalDateTime parseTime(String text, boolean isZoned) {
    LocalDate date = parseDate(text);
    if (date == null || (text.charAt(10) != ' ' && text.charAt(10) != 'T')
        || text.charAt(13) != ':' || text.charAt(16) != ':') {
      return null;
    }
    int at = 19;
    int micros = 0;
    if (text.startsWith(".", at)) {
      for (int unit = 100_000; ++at < text.length() && text.charAt(at) >= '0'
          && text.charAt(at) <= '9'; unit /= 10) {
        micros += unit * digits(text, at, at + 1);
      }
    }
    LocalDateTime time = date.atTime(digits(text, 11, 13), digits(text, 14, 16),
        digits(text, 17, 19), micros * 1000);
    String zone = text.substring(at);
    if (zone.isEmpty() || zone.equals("Z")) {
      return time;
    }
    return isZoned ? time.minusSeconds(ZoneOffset.of(zone).getTotalSeconds()) : null;
  }

  /** Returns null if the bytes are not UTF-8. */
  static String decode(byte[] bytes) {
    try {
      return StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
    } catch (CharacterCodingException binary) {
      return null;
    }
  }

  /** Converts bytes to a BLOB, or to a VARCHAR that is escaped only if they are not UTF-8. */
  static String fromBytes(Type.Kind kind, byte[] bytes) {
    boolean isBlob = kind == Type.Kind.BLOB;
    String decoded = isBlob ? null : decode(bytes);
    if (decoded != null) {
      return decoded;
    }
    StringBuilder text = new StringBuilder(bytes.length);
    for (byte one : bytes) {
      if (one < ' ' || one > '~' || one == '\\' || (isBlob && (one == '"' || one == '\''))) {
        HEX.toHexDigits(text.append("\\x"), one);
      } else {
        text.append((char) one);
      }
    }
    return text.toString();
  }

  /** Returns the bytes of a BLOB, or the UTF-8 text of any other value. */
  static byte[] toBytes(Type type, Object value) {
    String text = display(type, value);
    if (type.kind != Type.Kind.BLOB) {
      return text.getBytes(StandardCharsets.UTF_8);
    }
    ByteArrayOutputStream bytes = new ByteArrayOutputStream(text.length());
    for (int at = 0; at < text.length(); ) {
      boolean isEscape = text.charAt(at) == '\\';
      bytes.write(isEscape ? HexFormat.fromHexDigits(text, at + 2, at + 4) : text.charAt(at));
      at += isEscape ? 4 : 1;
    }
    return bytes.toByteArray();
  }

  static String asciiLowerCase(String text) {
    char[] letters = null;
    for (int at = 0; at < text.length(); at++) {
      if (text.charAt(at) >= 'A' && text.charAt(at) <= 'Z') {
        letters = letters == null ? text.toCharArray() : letters;
        letters[at] += 'a' - 'A';
      }
    }
    return letters == null ? text : new String(letters);
  }
}
