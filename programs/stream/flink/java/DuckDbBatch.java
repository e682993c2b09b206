// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.apache.flink.table.functions.AsyncTableFunction;
import org.apache.flink.table.functions.FunctionContext;

/**
 * Lets DuckDB evaluate a query for many rows at once, because starting one costs far more than a
 * row. Flink keeps the rows and watermarks in order, and has the waiting rows in its checkpoints.
 *
 * <p>It is a table function with one row, because an asynchronous scalar function of Flink 2.3
 * turns each NULL in the other columns into a default value, such as -1.
 */
public final class DuckDbBatch extends AsyncTableFunction<String> {
  private record Request(String query, String row, CompletableFuture<Collection<String>> result) {}

  private static final long serialVersionUID = 1;
  /** Half of the rows that flink/translate.cc lets wait, so that Flink can fill the next batch. */
  private static final int BATCH_ROWS = 1024;
  private static final int LINGER_MILLIS = 10;

  private transient ScheduledExecutorService thread;
  private transient DuckDb duckDb;
  private transient List<Request> waiting;

  @Override
  public void open(FunctionContext context) {
    thread = new ScheduledThreadPoolExecutor(1);
    duckDb = new DuckDb();
    waiting = new ArrayList<>();
  }

  public synchronized void eval(
      CompletableFuture<Collection<String>> result, String query, String row) {
    waiting.add(new Request(query, row, result));
    if (waiting.size() == 1) {
      thread.schedule(this::flush, LINGER_MILLIS, TimeUnit.MILLISECONDS);
    } else if (waiting.size() == BATCH_ROWS) {
      thread.execute(this::flush);
    }
  }

  private void flush() {
    List<Request> requests;
    synchronized (this) {
      requests = waiting;
      waiting = new ArrayList<>();
    }
    try {
      requests.stream().collect(Collectors.groupingBy(Request::query)).forEach(this::evaluate);
    } catch (Throwable error) {  // such as a missing driver; Flink would otherwise wait forever
      requests.forEach(request -> request.result.completeExceptionally(error));
    }
  }

  private void evaluate(String query, List<Request> requests) {
    List<String> results = duckDb.evaluate(query, requests.stream().map(Request::row).toList());
    for (int i = 0; i < results.size(); i++) {
      requests.get(i).result.complete(List.of(results.get(i)));
    }
  }

  @Override
  public void close() throws Exception {
    if (thread != null) {
      thread.shutdownNow();
      thread.awaitTermination(1, TimeUnit.MINUTES);
      duckDb.close();
    }
  }
}
