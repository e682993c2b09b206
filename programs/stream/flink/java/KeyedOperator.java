// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.flink.api.common.state.ListState;
import org.apache.flink.api.common.state.ListStateDescriptor;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.common.typeutils.TypeSerializer;
import org.apache.flink.api.common.typeutils.base.LongSerializer;
import org.apache.flink.api.common.typeutils.base.StringSerializer;
import org.apache.flink.api.common.typeutils.base.array.BytePrimitiveArraySerializer;
import org.apache.flink.metrics.Counter;
import org.apache.flink.runtime.state.KeyGroupRangeAssignment;
import org.apache.flink.runtime.state.VoidNamespace;
import org.apache.flink.runtime.state.VoidNamespaceSerializer;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.InternalTimer;
import org.apache.flink.streaming.api.operators.InternalTimerServiceImpl;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.api.operators.Triggerable;
import org.apache.flink.streaming.api.watermark.Watermark;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;
import org.apache.flink.table.data.GenericRowData;
import org.apache.flink.table.data.RowData;
import org.apache.flink.table.data.StringData;
import org.apache.flink.table.data.TimestampData;
import org.apache.flink.util.function.ThrowingConsumer;

/**
 * Calls a Python function that has state and timers for each key, by the rules and with the
 * messages of operators/keyed_function.h. Times are microseconds, also in Flink's timers, which
 * serve only as two priority queues.
 *
 * <p>Only Python knows which keys are equal, and names them with ids. So Flink's key stands for a
 * whole key group, and an id is a namespace in that group. Each group has:
 *
 * <pre>
 *   parts      by number and id: a part of a key. Part 0 is a Head
 *   schedule   by id: a timer at or before the time at which the key is due
 *   rows       by period: the rows that wait for the watermark, in the order of their arrival
 *   periods    a timer at the start of each such period
 *   watermark  all rows and timers before it are processed
 * </pre>
 */
final class KeyedOperator extends AbstractStreamOperator<RowData>
    implements OneInputStreamOperator<RowData, RowData> {
  private record Waiting(long time, Integer group, String arguments) {}

  private record Key(Integer group, String id) {}

  /** `time` is that of the first timer, or else of the last call. */
  private record Head(boolean hasTimer, long time, int partCount, byte[] firstPart) {
    static final Head ABSENT = new Head(false, 0, 0, null);

    static Head decode(ByteBuffer bytes) {
      return new Head(bytes.get() != 0, bytes.getLong(), bytes.getInt(),
          Message.take(bytes, bytes.remaining()));
    }

    byte[] encode() {
      return ByteBuffer.allocate(13 + firstPart.length).put((byte) (hasTimer ? 1 : 0)).putLong(time)
          .putInt(partCount).put(firstPart).array();
    }
  }

  private static final long serialVersionUID = 1;
  private static final byte PROCESS = 1;
  private static final byte LOAD = 2;
  private static final byte MISSING = 0;
  private static final long END_OF_TIME = Long.MAX_VALUE;
  private static final long PERIOD_MICROS = 1 << 20;
  /** The rows on the heap move into the state at this size, and before each checkpoint. */
  private static final long WAITING_BYTES_MAX = 16 << 20;
  private static final int ROW_OVERHEAD_BYTES = 80;

  private final String function;
  private final long ttl;
  private final ValueStateDescriptor<byte[]> parts =
      new ValueStateDescriptor<>("parts", BytePrimitiveArraySerializer.INSTANCE);
  private final ListStateDescriptor<String> storedRows =
      new ListStateDescriptor<>("rows", StringSerializer.INSTANCE);
  private final ValueStateDescriptor<Long> storedWatermark =
      new ValueStateDescriptor<>("watermark", LongSerializer.INSTANCE);

  private transient PythonProcess python;
  private transient Counter lateRows;
  private transient List<Integer> groups;
  private transient InternalTimerServiceImpl<Integer, String> schedule;
  private transient InternalTimerServiceImpl<Integer, VoidNamespace> periods;
  private transient ThrowingConsumer<InternalTimer<Integer, ?>, Exception> onTimer;
  private transient long lastTimer;
  private transient long watermark;
  private transient List<Waiting> waiting;  // of one period, these have arrived after those stored
  private transient long waitingBytes;
  private transient List<byte[]> expiredIds;  // Python may still have these keys

  KeyedOperator(String function, long ttl) {
    this.function = function;
    this.ttl = ttl;
  }

  /** Returns a key of Flink for each key group. */
  static Integer[] keysOfGroups(int groupCount) {
    Integer[] keys = new Integer[groupCount];
    for (int key = 0, found = 0; found < groupCount; key++) {
      int group = KeyGroupRangeAssignment.assignToKeyGroup(key, groupCount);
      if (keys[group] == null) {
        keys[group] = key;
        found++;
      }
    }
    return keys;
  }

  @Override
  public void open() throws Exception {
    schedule = queue("schedule", StringSerializer.INSTANCE);
    periods = queue("periods", VoidNamespaceSerializer.INSTANCE);
    lateRows = getMetricGroup().counter("numLateRecordsDropped");
    waiting = new ArrayList<>();
    expiredIds = new ArrayList<>();
    groups = new ArrayList<>();
    watermark = Long.MIN_VALUE;
    var task = getRuntimeContext().getTaskInfo();
    Integer[] keys = keysOfGroups(task.getMaxNumberOfParallelSubtasks());
    for (int group : KeyGroupRangeAssignment.computeKeyGroupRangeForOperatorIndex(
        keys.length, task.getNumberOfParallelSubtasks(), task.getIndexOfThisSubtask())) {
      groups.add(keys[group]);
      setCurrentKey(keys[group]);
      Long saved = getPartitionedState(storedWatermark).value();
      watermark = Math.max(watermark, saved == null ? watermark : saved);
    }
    python = new PythonProcess(function, getRuntimeContext().getGlobalJobParameters()::get,
        getMetricGroup());
  }

  @SuppressWarnings("unchecked")
  private <N> InternalTimerServiceImpl<Integer, N> queue(String name, TypeSerializer<N> namespace) {
    return (InternalTimerServiceImpl<Integer, N>) getInternalTimerService(name, namespace,
        new Triggerable<Integer, N>() {
          @Override
          public void onEventTime(InternalTimer<Integer, N> timer) throws Exception {
            lastTimer = timer.getTimestamp();
            onTimer.accept(timer);
          }

          @Override
          public void onProcessingTime(InternalTimer<Integer, N> timer) {}
        });
  }

  @Override
  public void processElement(StreamRecord<RowData> record) throws Exception {
    RowData row = record.getValue();
    if (row.isNullAt(0) || micros(row.getTimestamp(0, 6)) < watermark) {
      lateRows.inc();
      return;
    }
    buffer(micros(row.getTimestamp(0, 6)), row.getString(2).toString());
    if (waitingBytes > WAITING_BYTES_MAX) {
      storeRows();
    }
  }

  private static long micros(TimestampData time) {
    return time.getMillisecond() * 1000 + time.getNanoOfMillisecond() / 1000;
  }

  private void buffer(long time, String arguments) {
    waiting.add(new Waiting(time, (Integer) getCurrentKey(), arguments));
    waitingBytes += ROW_OVERHEAD_BYTES + arguments.length();
  }

  @Override
  public void prepareSnapshotPreBarrier(long checkpoint) throws Exception {
    storeRows();
    for (Integer group : groups) {
      setCurrentKey(group);
      getPartitionedState(storedWatermark).update(watermark);
    }
  }

  private void storeRows() throws Exception {
    record Place(Integer group, long period) {}
    Map<Place, List<String>> lists = new HashMap<>();
    for (Waiting row : waiting) {
      Place place = new Place(row.group, row.time - Math.floorMod(row.time, PERIOD_MICROS));
      lists.computeIfAbsent(place, absent -> new ArrayList<>()).add(row.time + " " + row.arguments);
    }
    for (var list : lists.entrySet()) {
      setCurrentKey(list.getKey().group);
      rowsOf(list.getKey().period).addAll(list.getValue());
      periods.registerEventTimeTimer(VoidNamespace.INSTANCE, list.getKey().period);
    }
    waiting.clear();
    waitingBytes = 0;
  }

  private ListState<String> rowsOf(long period) throws Exception {
    return getPartitionedState(period, LongSerializer.INSTANCE, storedRows);
  }

  @Override
  public void processWatermark(Watermark mark) throws Exception {
    long millis = Math.max(mark.getTimestamp(), 0);
    long until = millis == Long.MAX_VALUE ? END_OF_TIME : (millis + 1) * 1000;
    while (watermark < until) {
      long end = loadRows(until);
      waiting.sort(Comparator.comparingLong(Waiting::time));
      int count = 0;
      for (; count < waiting.size() && waiting.get(count).time < end; count++) {
        waitingBytes -= ROW_OVERHEAD_BYTES + waiting.get(count).arguments.length();
      }
      process(waiting.subList(0, count), end);
      waiting.subList(0, count).clear();
      watermark = end;
    }
    output.emitWatermark(mark);
  }

  /** Moves the oldest stored rows to the heap. Returns the time before which none is left. */
  private long loadRows(long until) throws Exception {
    List<Waiting> newer = waiting;
    waiting = new ArrayList<>(newer.size());
    onTimer = timer -> {
      for (String row : rowsOf(timer.getTimestamp()).get()) {
        int space = row.indexOf(' ');
        buffer(Long.parseLong(row, 0, space, 10), row.substring(space + 1));
      }
      rowsOf(timer.getTimestamp()).clear();
    };
    long end = until;
    if (!periods.tryAdvanceWatermark(until - 1, () -> waitingBytes > WAITING_BYTES_MAX)) {
      periods.advanceWatermark(lastTimer);  // the other groups have rows of that period too
      end = Math.min(until, lastTimer + PERIOD_MICROS);
    }
    waiting.addAll(newer);
    return end;
  }

  /** Processes the rows, which are sorted, and all timers before `end`. */
  private void process(List<Waiting> rows, long end) throws Exception {
    boolean hasMoreTimers = true;
    while (hasMoreTimers || !rows.isEmpty()) {
      int count = Math.min(rows.size(), Columns.BATCH_ROWS_MAX);
      long until = count == rows.size() ? end : rows.get(count).time;
      Map<Key, Head> due = new HashMap<>();
      hasMoreTimers = !takeDue(until, due);
      if (hasMoreTimers) {
        until = lastTimer + 1;
        while (count > 0 && rows.get(count - 1).time >= until) {
          count--;
        }
      }
      call(rows.subList(0, count), due, until, count == rows.size() && end == END_OF_TIME);
      for (Key key : due.keySet()) {
        expireOrSchedule(key, until);
      }
      rows = rows.subList(count, rows.size());
    }
  }

  /** Removes keys that are due from the schedule. Returns false if it may have left some. */
  private boolean takeDue(long until, Map<Key, Head> due) throws Exception {
    onTimer = timer -> {
      Key key = new Key(timer.getKey(), (String) timer.getNamespace());
      Head head = headOf(key);
      if (dueTime(head) < until) {
        due.put(key, head);
      } else {
        schedule(key, head);
      }
    };
    return schedule.tryAdvanceWatermark(until - 1, () -> due.size() == Columns.BATCH_ROWS_MAX);
  }

  private void expireOrSchedule(Key key, long until) throws Exception {
    Head head = headOf(key);
    if (!head.hasTimer && dueTime(head) < until) {
      erase(key, head);
      expiredIds.add(key.id.getBytes(StandardCharsets.UTF_8));
    } else {
      schedule(key, head);
    }
  }

  private void call(List<Waiting> rows, Map<Key, Head> due, long until, boolean isLast)
      throws Exception {
    Map<String, Integer> dueGroups = new HashMap<>();
    due.forEach((key, head) -> {
      if (head.hasTimer && head.time < until) {
        dueGroups.put(key.id, key.group);
      }
    });
    if (rows.isEmpty() && dueGroups.isEmpty() && expiredIds.isEmpty()) {
      return;
    }
    Message request = new Message();
    request.reserve(18).put(PROCESS).putLong(until).putLong(ttl).put((byte) (isLast ? 1 : 0));
    request.putList(expiredIds);
    expiredIds.clear();
    request.putList(
        dueGroups.keySet().stream().map(id -> id.getBytes(StandardCharsets.UTF_8)).toList());
    if (!rows.isEmpty()) {
      Columns.writeArguments(python.arguments, rows.stream().map(Waiting::arguments).toList(),
          request);
    }
    KeyFinder keys = (id, row) -> new Key(row < 0 ? dueGroups.get(id) : rows.get(row).group, id);
    ByteBuffer response = python.call(request);
    if (response.get() == MISSING) {
      response = python.call(loadKeys(response, keys));
      response.get();
    }
    for (int row : Columns.readSizes(response.getInt(), response)) {
      save(keys.find(text(response, response.getInt()), row), response);
    }
    emit(response);
  }

  private interface KeyFinder {
    Key find(String id, int row);
  }

  private static String text(ByteBuffer source, int size) {
    return new String(Message.take(source, size), StandardCharsets.UTF_8);
  }

  private Message loadKeys(ByteBuffer missing, KeyFinder keys) throws Exception {
    List<String> ids = new ArrayList<>();
    for (int size : Columns.readSizes(missing.getInt(), missing)) {
      ids.add(text(missing, size));
    }
    Message request = new Message();
    request.reserve(1).put(LOAD);
    List<byte[]> loaded = new ArrayList<>();
    for (String id : ids) {
      Key key = keys.find(id, missing.getInt());
      Head head = headOf(key);
      request.reserve(4).putInt(head.partCount);
      for (int number = 0; number < head.partCount; number++) {
        byte[] part = number == 0 ? head.firstPart : partOf(key, number).value();
        loaded.add(part == null ? new byte[0] : part);
      }
    }
    request.putList(loaded);
    return request;
  }

  private void save(Key key, ByteBuffer saved) throws Exception {
    boolean hasTimer = saved.get() != 0;
    long time = saved.getLong();
    int partCount = saved.getInt();
    byte[] firstPart = null;
    for (int left = saved.getInt(); left > 0; left--) {
      int number = saved.getInt();
      byte[] part = Message.take(saved, saved.getInt());
      if (number == 0) {
        firstPart = part;
      } else {
        partOf(key, number).update(part.length == 0 ? null : part);
      }
    }
    Head before = headOf(key);
    if (partCount == 0) {
      erase(key, before);
      return;
    }
    Head head = new Head(hasTimer, time, partCount, firstPart);
    partOf(key, 0).update(head.encode());
    if (dueTime(head) < dueTime(before)) {
      schedule(key, head);
    }
  }

  private void emit(ByteBuffer batches) throws IOException {
    Type element = python.result.child(0);
    while (batches.hasRemaining()) {
      long[] times = new long[batches.getInt()];
      batches.get();  // no time is NULL
      for (int i = 0; i < times.length; i++) {
        times[i] = batches.getLong();
      }
      Object[] values = Columns.read(element, times.length, batches);
      for (int i = 0; i < times.length; i++) {
        long millis = Math.floorDiv(times[i], 1000);
        output.collect(new StreamRecord<>(GenericRowData.of(
            TimestampData.fromEpochMillis(millis, Math.floorMod(times[i], 1000) * 1000),
            StringData.fromString(Json.listOf(element, values[i])),
            TimestampData.fromEpochMillis(millis))));
      }
    }
  }

  private ValueState<byte[]> partOf(Key key, int number) throws Exception {
    setCurrentKey(key.group);
    return getPartitionedState(number + " " + key.id, StringSerializer.INSTANCE, parts);
  }

  private Head headOf(Key key) throws Exception {
    byte[] bytes = partOf(key, 0).value();
    return bytes == null ? Head.ABSENT : Head.decode(ByteBuffer.wrap(bytes));
  }

  private void erase(Key key, Head head) throws Exception {
    for (int number = 0; number < head.partCount; number++) {
      partOf(key, number).clear();
    }
  }

  /** Returns when the key's first timer fires, or else when the key expires. */
  private long dueTime(Head head) {
    if (head.hasTimer) {
      return head.time;
    }
    return head.partCount == 0 || ttl == 0 ? END_OF_TIME : head.time + ttl;
  }

  private void schedule(Key key, Head head) {
    if (dueTime(head) != END_OF_TIME) {
      setCurrentKey(key.group);
      schedule.registerEventTimeTimer(key.id, dueTime(head));
    }
  }

  @Override
  public void close() throws Exception {
    if (python != null) {
      python.close();
    }
    super.close();
  }
}
