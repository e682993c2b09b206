// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.flink.table.functions.FunctionContext;

/** Evaluates a query of DuckDB (kernel/flink/fallback.h) or a Python function (python.h there). */
final class Evaluator {
  private static final String PYTHON = "python ";

  private final FunctionContext context;
  private final DuckDb duckDb = new DuckDb();
  private final Map<String, PythonProcess> processes = new HashMap<>();

  Evaluator(FunctionContext context) {
    this.context = context;
  }

  /** Returns one result for each row. */
  List<String> evaluate(String query, List<String> rows) throws IOException {
    if (!query.startsWith(PYTHON)) {
      return duckDb.evaluate(query, rows);
    }
    if (!processes.containsKey(query)) {
      processes.put(query, new PythonProcess(query.substring(PYTHON.length()),
          name -> context.getJobParameter(name, null), context.getMetricGroup()));
    }
    PythonProcess python = processes.get(query);
    Message request = new Message();
    Columns.writeArguments(python.arguments, rows, request);
    ByteBuffer response = python.call(request);
    List<String> results = new ArrayList<>(rows.size());
    for (Object value : Columns.read(python.result, rows.size(), response)) {
      results.add(Json.listOf(python.result, value));
    }
    return results;
  }

  /** Returns the size below which a batch does not get faster. REQUIRES: the query has run. */
  int batchRowsMin(String query) {
    return query.startsWith(PYTHON) ? processes.get(query).batchRowsMin : Columns.BATCH_ROWS_MAX;
  }

  void close() throws SQLException {
    processes.values().forEach(PythonProcess::close);
    duckDb.close();
  }
}
