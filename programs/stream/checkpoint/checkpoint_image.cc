// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/checkpoint/checkpoint_image.h"

#include "base/codec.h"

namespace quorate::stream {

Result<CheckpointImage> CheckpointImage::read(std::string_view bytes) {
  Reader reader(bytes);
  CheckpointImage image;
  if (reader.u8() != kVersion) {
    return Status(Code::kPreconditionFailed,
                  "the checkpoint was written by another release of Quorate. Start the job without "
                  "the checkpoint, or resume the job with that release");
  }
  image.engine_version = reader.bytes();
  image.sources.resize(reader.count(3));
  for (SavedSource& source : image.sources) {
    for (std::string_view* const field : {&source.table, &source.signature, &source.state}) {
      *field = reader.bytes();
    }
  }
  if (!image.sources.empty() && image.sources.front().table.empty()) {
    image.taken_at = Reader(image.sources.front().state).u64();
    image.table_versions = image.sources.front().signature;
    image.sources.erase(image.sources.begin());
  }
  image.queries.resize(reader.count(4));
  for (SavedQuery& query : image.queries) {
    for (std::string_view* const field :
         {&query.target, &query.sink_kind, &query.signature, &query.sink_rows}) {
      *field = reader.bytes();
    }
  }
  image.state_log = reader.rest();
  if (!reader.ok()) {
    return Status(Code::kCorrupted, "the checkpoint is damaged");
  }
  return image;
}

}  // namespace quorate::stream
