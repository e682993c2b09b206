// SPDX-License-Identifier: Apache-2.0
// Output: the bytes that a connection has yet to send, in a few pieces.
//
//   pieces_  [being written ... | open for more]
//             ^ offset_ bytes of the first one are sent
//
// Short answers are appended to the last piece, so that those of a whole turn leave in one write. A
// long one becomes a piece of its own and is never copied. While a write is under way, its pieces
// neither move nor change.
#pragma once

#include <boost/asio/buffer.hpp>
#include <cstddef>
#include <string>
#include <vector>

namespace quorate::listener {

class Output {
 public:
  // The string to append to. Good until the next call.
  [[nodiscard]] std::string& end();
  // Leaves `bytes` empty. It keeps its memory if it is short.
  void add(std::string&& bytes);

  [[nodiscard]] size_t bytes() const;
  // True if there is just one piece, which first() shows.
  [[nodiscard]] bool is_single() const { return pieces_.size() == 1; }

  // ---- writing: one call takes at most kWriteBytesMax ------------------------------------------
  // REQUIRES: there are bytes, and no write is under way.
  [[nodiscard]] boost::asio::const_buffer first() const;
  // Begins a write of the buffers that it returns. It lasts until sent().
  [[nodiscard]] std::vector<boost::asio::const_buffer> begin_write();
  // So many bytes were written.
  void sent(size_t size);
  // Drops everything that is not being written.
  void drop();

 private:
  std::vector<std::string> pieces_;  // each has its own memory, which stays when the list grows
  size_t writing_ = 0;               // pieces that belong to the write under way
  size_t offset_ = 0;
};

}  // namespace quorate::listener
