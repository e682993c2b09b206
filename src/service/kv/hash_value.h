// SPDX-License-Identifier: Apache-2.0
// A hash as a value: fields with values, in the order in which they were added. Pure.
//
//   image = mark (8 bytes), count u32, then per field: name bytes, value bytes
//
// The mark shows that a value is a hash wherever it is copied: into a history, a backup, another
// key. No text and no JSON begins with it, and a client's value that does must be a valid image.
// A search reads the fields one after the other: the size of an image is limited
// (limits::kKvHashBytesMax), and each change rewrites it.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/codec.h"

namespace quorate::service {

inline constexpr std::string_view kHashMark("\x00\xffhash!\x01", 8);

[[nodiscard]] inline bool is_hash(std::string_view value) { return value.starts_with(kHashMark); }

// Checks bytes for which is_hash() is true: they must be an image with at least one field and no
// duplicate names.
[[nodiscard]] bool is_hash_image(std::string_view bytes);

struct HashField {
  std::string_view name = {};
  std::string_view value = {};
  bool operator==(const HashField&) const = default;
};

// Iterates over an image. Before: it is valid.
class HashReader {
 public:
  explicit HashReader(std::string_view image);

  [[nodiscard]] size_t size() const { return size_; }
  // Returns false at the end.
  [[nodiscard]] bool next(HashField& field);

 private:
  Reader reader_;
  size_t size_;
};

// An empty image stands for a hash without fields, which is never stored.
[[nodiscard]] size_t hash_size(std::string_view image);
[[nodiscard]] std::optional<std::string_view> find_hash_field(std::string_view image,
                                                              std::string_view name);
// The values of several fields, in the order of the names, which may repeat. It reads the image
// once, however many names there are.
[[nodiscard]] std::vector<std::optional<std::string_view>> find_hash_fields(
    std::string_view image, const std::vector<std::string_view>& names);
// Writes the image with these fields to `out`; new ones come after the others. If a name occurs
// twice, the last one counts. Returns the number of new fields.
size_t put_hash_fields(std::string_view image, const std::vector<HashField>& fields,
                       std::string& out);
// Writes the image without these fields to `out`; it is empty if none is left. Returns the number
// of removed fields.
size_t erase_hash_fields(std::string_view image, const std::vector<std::string_view>& names,
                         std::string& out);

}  // namespace quorate::service
