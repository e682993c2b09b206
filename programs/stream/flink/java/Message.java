// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.List;

/** A request to a PythonProcess, in a buffer that grows. Numbers are in native byte order. */
final class Message {
  private ByteBuffer buffer = wrap(new byte[1 << 12]).putLong(0);  // the length comes first

  static ByteBuffer wrap(byte[] bytes) {
    return ByteBuffer.wrap(bytes).order(ByteOrder.nativeOrder());
  }

  static byte[] take(ByteBuffer source, int size) {
    byte[] bytes = new byte[size];
    source.get(bytes);
    return bytes;
  }

  /** Returns a buffer to which this many bytes can be appended. */
  ByteBuffer reserve(int size) {
    if (buffer.remaining() < size) {
      buffer = wrap(new byte[Math.multiplyExact(2, buffer.position() + size)]).put(buffer.flip());
    }
    return buffer;
  }

  /** Appends the length of each text, and then all their bytes. */
  void putTexts(List<byte[]> texts) {
    texts.forEach(text -> reserve(4).putInt(text.length));
    texts.forEach(text -> reserve(text.length).put(text));
  }

  void putList(List<byte[]> texts) {
    reserve(4).putInt(texts.size());
    putTexts(texts);
  }

  /** Returns a buffer whose position is the end of the whole message. */
  ByteBuffer finish() {
    return buffer.putLong(0, buffer.position() - Long.BYTES);
  }
}
