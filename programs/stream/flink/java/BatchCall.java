// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.flink.table.functions.AsyncTableFunction;
import org.apache.flink.table.functions.FunctionContext;

/**
 * Collects rows for an Evaluator, because a call costs far more than a row. It runs on the thread
 * of a BatchOperator, which says when to evaluate them.
 *
 * <p>It is a table function with one row, because an asynchronous scalar function of Flink 2.3
 * turns each NULL in the other columns into a default value, such as -1.
 */
public final class BatchCall extends AsyncTableFunction<String> {
  /** The operator only has Flink's generated code, and finds the function inside it here. */
  static final ThreadLocal<BatchCall> LAST_CALLED = new ThreadLocal<>();

  private static final long serialVersionUID = 1;
  /** A slow function gets smaller batches, so that checkpoints go on during a backlog. */
  private static final long BATCH_NANOS = 250_000_000;

  private transient Evaluator evaluator;
  private transient String query;  // a constant
  private transient List<String> rows;
  private transient List<CompletableFuture<Collection<String>>> results;
  private transient long rowsMax;

  @Override
  public void open(FunctionContext context) {
    evaluator = new Evaluator(context);
    rows = new ArrayList<>();
    results = new ArrayList<>();
    rowsMax = 1;
  }

  /** `row` is null if the function must not be called. */
  public void eval(CompletableFuture<Collection<String>> result, String query, String row) {
    if (row == null) {
      result.complete(List.of("[null]"));
      return;
    }
    this.query = query;
    rows.add(row);
    results.add(result);
    LAST_CALLED.set(this);
  }

  boolean isFull() {
    return rows.size() >= rowsMax;
  }

  void flush() throws IOException {
    if (rows.isEmpty()) {
      return;
    }
    long begin = System.nanoTime();
    List<String> values = evaluator.evaluate(query, rows);
    long affordable = rows.size() * BATCH_NANOS / (System.nanoTime() - begin + 1);
    rowsMax = Math.max(affordable, evaluator.batchRowsMin(query));
    for (int i = 0; i < values.size(); i++) {
      results.get(i).complete(List.of(values.get(i)));
    }
    rows.clear();
    results.clear();
  }

  @Override
  public void close() throws SQLException {
    if (evaluator != null) {
      evaluator.close();
    }
  }
}
