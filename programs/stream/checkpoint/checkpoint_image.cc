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
    Reader job(image.sources.front().state);
    image.taken_at = job.u64();
    image.description = job.rest();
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

std::string CheckpointImage::encode_head(size_t source_count) const {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(kVersion);
  writer.bytes(engine_version);
  writer.varint(source_count + 1);
  writer.bytes("");
  writer.bytes(table_versions);
  writer.varint(sizeof(taken_at) + description.size());
  writer.u64(taken_at);
  writer.raw(description);
  return bytes;
}

}  // namespace quorate::stream
