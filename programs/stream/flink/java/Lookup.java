// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonParser;
import org.apache.flink.table.functions.FunctionContext;
import org.apache.flink.table.functions.ScalarFunction;

/**
 * Finds a row of a fixed table. A parameter of the job has the table, as an encoded list in which
 * each row follows its key.
 */
public final class Lookup extends ScalarFunction {
  private static final long serialVersionUID = 1;

  private transient FunctionContext context;
  private transient Map<String, Map<String, List<String>>> tables;

  @Override
  public void open(FunctionContext context) {
    this.context = context;
    tables = new HashMap<>();
  }

  /** Returns the row with this number, from 0, among those with this key, or null. */
  public String eval(String table, String keyType, String key, Integer number) throws IOException {
    if (!tables.containsKey(table)) {
      tables.put(table, load(table, Type.of(keyType)));
    }
    List<String> rows = tables.get(table).getOrDefault(key, List.of());
    return number < rows.size() ? rows.get(number) : null;
  }

  private Map<String, List<String>> load(String table, Type keyType) throws IOException {
    byte[] text = Base64.getDecoder().decode(context.getJobParameter(table, null));
    Map<String, List<String>> rows = new HashMap<>();
    try (JsonParser parser = Json.parser(new String(text, StandardCharsets.UTF_8))) {
      while (!parser.nextToken().isStructEnd()) {
        String key = (String) Json.read(parser, keyType, Json.Dialect.ENCODED);
        parser.nextToken();
        rows.computeIfAbsent(key, absent -> new ArrayList<>()).add(Json.copy(parser));
      }
    }
    return rows;
  }

  @Override
  public boolean supportsConstantFolding() {
    return false;
  }
}
