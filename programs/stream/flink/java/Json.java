// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.io.StringWriter;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonFactory;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonFactoryBuilder;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonGenerator;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonParser;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonToken;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.io.JsonStringEncoder;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.json.JsonReadFeature;

/** Reads and writes typed values as JSON: in messages, and in the encoding of nested values. */
final class Json {
  /** The source of a text: our own encoding, or a message with this option "timestamps". */
  enum Dialect { ENCODED, ZONED, TEXT, S, MS, US }

  private static final JsonFactory FACTORY = new JsonFactoryBuilder()
      .disable(JsonFactory.Feature.CHARSET_DETECTION)
      .enable(JsonReadFeature.ALLOW_NON_NUMERIC_NUMBERS, JsonReadFeature.ALLOW_TRAILING_COMMA)
      .build();

  private Json() {}

  /** Returns a parser that is at the first token. */
  static JsonParser parser(String text) throws IOException {
    JsonParser parser = FACTORY.createParser(text);
    parser.nextToken();
    return parser;
  }

  static JsonParser parser(byte[] bytes) throws IOException {
    JsonParser parser = FACTORY.createParser(bytes);
    parser.nextToken();
    return parser;
  }

  /** Reads the value at the current token, and leaves the parser at its last token. */
  static Object read(JsonParser parser, Type type, Dialect dialect) throws IOException {
    if (parser.hasToken(JsonToken.VALUE_NULL)) {
      return null;
    }
    return switch (type.kind) {
      case STRUCT -> encode(type, readFields(parser, type, dialect));
      case TUPLE, LIST -> encode(type, readElements(parser, type, dialect));
      case MAP -> readMap(parser, type, dialect);
      default -> dialect == Dialect.ENCODED ? Text.parseCanonical(type, parser.getText())
                                            : readScalar(parser, type, dialect);
    };
  }

  /** A missing field is null. A name matches in any case, but an exact match is preferred. */
  static Object[] readFields(JsonParser parser, Type struct, Dialect dialect) throws IOException {
    expect(parser, JsonToken.START_OBJECT, "an object");
    Object[] values = new Object[struct.children.size()];
    String[] spellings = new String[values.length];
    for (String name; (name = parser.nextFieldName()) != null; ) {
      parser.nextToken();
      int index = struct.indexOf(name);
      boolean isExact = index >= 0 && name.equals(struct.names.get(index));
      if (isExact && name.equals(spellings[index])) {
        throw new IllegalArgumentException("the field " + name + " occurs twice");
      }
      if (isExact || (index >= 0 && spellings[index] == null)) {
        spellings[index] = name;
        values[index] = read(parser, struct.child(index), dialect);
      } else {
        parser.skipChildren();
      }
    }
    return values;
  }

  private static Object[] readElements(JsonParser parser, Type list, Dialect dialect)
      throws IOException {
    expect(parser, JsonToken.START_ARRAY, "an array");
    List<Object> values = new ArrayList<>();
    while (parser.nextToken() != JsonToken.END_ARRAY) {
      if (list.kind == Type.Kind.TUPLE && values.size() == list.children.size()) {
        throw list.misfit("with more members");
      }
      values.add(read(parser, list.child(values.size()), dialect));
    }
    if (list.kind == Type.Kind.TUPLE && values.size() < list.children.size()) {
      throw list.misfit("with fewer members");
    }
    return values.toArray();
  }

  private static String readMap(JsonParser parser, Type map, Dialect dialect) throws IOException {
    expect(parser, JsonToken.START_OBJECT, "an object");
    StringBuilder text = new StringBuilder("{");
    Set<Object> keys = new HashSet<>();
    for (String name; (name = parser.nextFieldName()) != null; ) {
      Type type = map.children.get(0);
      Object key =
          dialect == Dialect.ENCODED ? Text.parseCanonical(type, name) : Text.parse(type, name);
      if (!keys.add(key)) {
        throw new IllegalArgumentException("the key " + name + " occurs twice");
      }
      quote(separate(text), Text.of(key)).append(':');
      parser.nextToken();
      append(text, map.child(0), read(parser, map.child(0), dialect));
    }
    return text.append('}').toString();
  }

  private static Object readScalar(JsonParser parser, Type type, Dialect dialect)
      throws IOException {
    JsonToken token = parser.currentToken();
    if (type.kind == Type.Kind.JSON || (type.kind == Type.Kind.VARCHAR && token.isStructStart())) {
      return copy(parser);
    }
    if (token.isStructStart()) {
      throw type.misfit(copy(parser));
    }
    return switch (type.kind) {
      case VARCHAR -> parser.getText();
      case TINYINT, SMALLINT, INTEGER, BIGINT -> token == JsonToken.VALUE_NUMBER_INT
          ? type.fit(parser.getLongValue()) : Text.parse(type, parser.getText());
      case DOUBLE -> readDouble(parser);
      case TIMESTAMP -> switch (dialect) {
        case S -> Functions.timestamp(Functions.round(readDouble(parser) * 1e6));
        case MS -> Functions.timestamp(Functions.round(readDouble(parser) * 1e3));
        case US -> Functions.timestamp(new BigDecimal(parser.getText()).longValueExact());
        case ZONED -> Text.parseZoned(parser.getText());
        default -> Text.parse(type, parser.getText());
      };
      default -> Text.parse(type, parser.getText());
    };
  }

  private static double readDouble(JsonParser parser) throws IOException {
    return parser.currentToken().isNumeric()
        ? parser.getDoubleValue() : (Double) Text.parse(Type.of("\"DOUBLE\""), parser.getText());
  }

  private static void expect(JsonParser parser, JsonToken token, String what) throws IOException {
    if (!parser.hasToken(token)) {
      throw new IllegalArgumentException("expected " + what + ", but found " + parser.getText());
    }
  }

  /** Returns the current value without white space. Numbers keep their spelling. */
  static String copy(JsonParser parser) throws IOException {
    StringWriter text = new StringWriter();
    try (JsonGenerator generator = FACTORY.createGenerator(text)) {
      do {
        if (parser.currentToken().isNumeric()) {
          generator.writeNumber(parser.getText());
        } else {
          generator.copyCurrentEvent(parser);
        }
      } while (!generator.getOutputContext().inRoot() && parser.nextToken() != null);
    }
    return text.toString();
  }

  /** Returns the encoding of a struct or a list with these members. */
  static String encode(Type type, Object[] members) {
    boolean isStruct = type.kind == Type.Kind.STRUCT;
    StringBuilder text = new StringBuilder(isStruct ? "{" : "[");
    for (int i = 0; i < members.length; i++) {
      separate(text);
      if (isStruct) {
        quote(text, type.names.get(i)).append(':');
      }
      append(text, type.child(i), members[i]);
    }
    return text.append(isStruct ? '}' : ']').toString();
  }

  /** Returns the encoding of a list with one element. */
  static String listOf(Type element, Object value) {
    StringBuilder text = new StringBuilder("[");
    append(text, element, value);
    return text.append(']').toString();
  }

  static void append(StringBuilder text, Type type, Object value) {
    if (value == null || type.isNested()) {
      text.append(value);
    } else {
      quote(text, Text.of(value));
    }
  }

  /** Returns a member of an encoded struct or list, or null if there is none. */
  static Object member(String encoded, int index, Type type) throws IOException {
    try (JsonParser parser = parser(encoded)) {
      for (int i = 0; !parser.nextValue().isStructEnd(); i++) {
        if (i == index) {
          return read(parser, type, Dialect.ENCODED);
        }
        parser.skipChildren();
      }
      return null;
    }
  }

  /** Appends a value as a sink writes it. */
  static void write(StringBuilder text, Type type, Object value) throws IOException {
    if (value != null && type.isNested()) {
      try (JsonParser parser = parser((String) value)) {
        writeMembers(text, type, parser);
      }
    } else if (value != null && type.kind == Type.Kind.JSON) {
      try (JsonParser parser = parser((String) value)) {
        text.append(copy(parser));
      }
    } else if (value instanceof Double || value instanceof Float) {
      double number = ((Number) value).doubleValue();
      text.append(Double.isFinite(number) ? Double.toString(number) : "\"" + number + "\"");
    } else if (value == null || value instanceof Boolean || value instanceof Number) {
      text.append(value == null ? "null" : Text.of(value));
    } else {
      quote(text, Text.display(type, value));
    }
  }

  private static void writeMembers(StringBuilder text, Type type, JsonParser parser)
      throws IOException {
    text.append(parser.getText());
    for (int i = 0; !parser.nextValue().isStructEnd(); i++) {
      text.append(i == 0 ? "" : ",");
      if (type.kind == Type.Kind.STRUCT) {
        quote(text, type.names.get(i)).append(':');
      } else if (type.kind == Type.Kind.MAP) {
        Type key = type.children.get(0);
        quote(text, Text.display(key, parser.currentName())).append(':');
      }
      if (parser.currentToken().isStructStart()) {
        writeMembers(text, type.child(i), parser);
      } else {
        write(text, type.child(i), read(parser, type.child(i), Dialect.ENCODED));
      }
    }
    text.append(parser.getText());
  }

  /** Appends a comma, unless the text has only its opening bracket. */
  static StringBuilder separate(StringBuilder text) {
    return text.length() > 1 ? text.append(',') : text;
  }

  static StringBuilder quote(StringBuilder text, String value) {
    JsonStringEncoder.getInstance().quoteAsString(value, text.append('"'));
    return text.append('"');
  }
}
