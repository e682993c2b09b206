// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import org.apache.flink.streaming.api.functions.async.AsyncFunction;
import org.apache.flink.streaming.api.functions.async.CollectionSupplier;
import org.apache.flink.streaming.api.functions.async.ResultFuture;
import org.apache.flink.streaming.api.operators.AbstractUdfStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.api.watermark.Watermark;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;
import org.apache.flink.streaming.runtime.watermarkstatus.WatermarkStatus;

/**
 * Runs a join with a BatchCall or with Elements, in place of Flink's AsyncWaitOperator. That one
 * saves its waiting rows in checkpoints, so an edit of the job would lose them. This one emits
 * them before the barrier, and has no state.
 */
final class BatchOperator<T> extends AbstractUdfStreamOperator<T, AsyncFunction<T, T>>
    implements OneInputStreamOperator<T, T> {
  private static final class Request<T> implements ResultFuture<T> {
    final StreamRecord<T> input;
    CollectionSupplier<T> results;  // null until the function has returned

    Request(StreamRecord<T> input) {
      this.input = input;
    }

    @Override
    public void complete(CollectionSupplier<T> rows) {
      results = rows;
    }

    @Override
    public void complete(Collection<T> rows) {
      results = () -> rows;
    }

    @Override
    public void completeExceptionally(Throwable error) {
      results = () -> {
        throw new IllegalStateException(error);
      };
    }
  }

  private static final long serialVersionUID = 1;
  /**
   * An incomplete batch waits for more rows in two steps. The task may spend all of the first one
   * on work that has piled up during a slow call, and would then evaluate each row alone.
   */
  private static final int LINGER_STEPS = 2;
  private static final int LINGER_STEP_MILLIS = 5;

  private transient List<Request<T>> requests;
  private transient BatchCall call;  // null until a row has had to wait
  private transient long batchNumber;

  BatchOperator(AsyncFunction<T, T> join) {
    super(join);
  }

  @Override
  public void open() throws Exception {
    super.open();
    requests = new ArrayList<>();
  }

  @Override
  public void processElement(StreamRecord<T> record) throws Exception {
    Request<T> request = new Request<>(record);
    userFunction.asyncInvoke(record.getValue(), request);
    requests.add(request);
    if (call == null && request.results == null) {
      call = BatchCall.LAST_CALLED.get();
    }
    if (call == null || call.isFull() || requests.size() == Columns.BATCH_ROWS_MAX) {
      flush();
    } else if (requests.size() == 1) {
      linger(batchNumber, LINGER_STEPS);
    }
  }

  private void linger(long batch, int steps) {
    long due = System.currentTimeMillis() + LINGER_STEP_MILLIS;
    getProcessingTimeService().registerTimer(due, now -> {
      if (batch != batchNumber) {
        return;
      }
      if (steps > 1) {
        linger(batch, steps - 1);
      } else {
        flush();
      }
    });
  }

  private void flush() throws Exception {
    if (call != null) {
      call.flush();
    }
    for (Request<T> request : requests) {
      for (T row : request.results.get()) {
        output.collect(request.input.copy(row));
      }
    }
    requests.clear();
    batchNumber++;
  }

  @Override
  public void processWatermark(Watermark mark) throws Exception {
    flush();
    super.processWatermark(mark);
  }

  @Override
  public void processWatermarkStatus(WatermarkStatus status) throws Exception {
    flush();
    super.processWatermarkStatus(status);
  }

  @Override
  public void prepareSnapshotPreBarrier(long checkpoint) throws Exception {
    flush();
  }

  @Override
  public void finish() throws Exception {
    flush();
    super.finish();
  }
}
