// SPDX-License-Identifier: Apache-2.0
#include "verb/any_api.h"

namespace quorate::verb::detail {

bool read_arguments(MutableValueRef verb, FieldSource& source, AnyAnswerCallback& done) {
  RequestFieldReader(source).visit("", verb, kAnyValue);
  const Status status = source.finish();
  if (!status.ok()) {
    fail_call(done, status);
  }
  return status.ok();
}

void deliver_answer(AnyAnswerRef answer, const AnswerOrigin& origin, AnyAnswerCallback& done) {
  done(answer, origin);
}

}  // namespace quorate::verb::detail
