// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.util.List;
import org.apache.flink.api.common.state.ListState;
import org.apache.flink.api.common.state.ListStateDescriptor;
import org.apache.flink.api.common.typeutils.base.LongSerializer;
import org.apache.flink.runtime.state.StateInitializationContext;
import org.apache.flink.runtime.state.StateSnapshotContext;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.api.watermark.Watermark;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;
import org.apache.flink.table.data.GenericRowData;
import org.apache.flink.table.data.RowData;
import org.apache.flink.table.data.TimestampData;
import org.apache.flink.table.data.utils.JoinedRowData;

/** Appends the column _arrival. Its time never goes back, even on a machine with another clock. */
final class ArrivalOperator extends AbstractStreamOperator<RowData>
    implements OneInputStreamOperator<RowData, RowData> {
  private static final long serialVersionUID = 1;
  private static final long WATERMARK_INTERVAL_MILLIS = 50;

  private final boolean isRowtime;
  private final long lagMillis;
  private transient ListState<Long> saved;
  private transient long now;

  ArrivalOperator(boolean isRowtime, long lagMillis) {
    this.isRowtime = isRowtime;
    this.lagMillis = lagMillis;
  }

  @Override
  public void initializeState(StateInitializationContext context) throws Exception {
    saved = context.getOperatorStateStore().getUnionListState(
        new ListStateDescriptor<>("now", LongSerializer.INSTANCE));
    saved.get().forEach(time -> now = Math.max(now, time));
  }

  @Override
  public void open() {
    if (isRowtime) {
      getProcessingTimeService().scheduleWithFixedDelay(
          time -> output.emitWatermark(new Watermark(clock() - lagMillis)),
          WATERMARK_INTERVAL_MILLIS, WATERMARK_INTERVAL_MILLIS);
    }
  }

  private long clock() {
    now = Math.max(now, System.currentTimeMillis());
    return now;
  }

  @Override
  public void processElement(StreamRecord<RowData> record) {
    TimestampData time = TimestampData.fromEpochMillis(clock());
    RowData times = isRowtime ? GenericRowData.of(time, time) : GenericRowData.of(time);
    output.collect(record.replace(new JoinedRowData(record.getValue(), times)));
  }

  @Override
  public void snapshotState(StateSnapshotContext context) throws Exception {
    saved.update(List.of(now));
  }
}
