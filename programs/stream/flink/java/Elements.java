// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonParser;
import org.apache.flink.table.functions.AsyncTableFunction;

/**
 * Emits each element of an encoded list, as a list of one element.
 *
 * <p>It is asynchronous only because Flink never finds two joins with an ordinary table function
 * equal. It would then run the later steps of a materialized view once for each reader.
 */
public final class Elements extends AsyncTableFunction<String> {
  private static final long serialVersionUID = 1;

  public void eval(CompletableFuture<Collection<String>> result, String list) throws IOException {
    List<String> elements = new ArrayList<>();
    try (JsonParser parser = Json.parser(list == null ? "[]" : list)) {
      while (!parser.nextToken().isStructEnd()) {
        elements.add("[" + Json.copy(parser) + "]");
      }
    }
    result.complete(elements);
  }
}
