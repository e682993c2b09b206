// SPDX-License-Identifier: Apache-2.0
// The row of transactions: JSON to compares and operations, and their answers back.
#include <algorithm>
#include <array>

#include "kv/api/http_rows.h"

namespace quorate::http {

namespace json = boost::json;

namespace {

kv::Compare read_compare(verb::FieldSource& source) {
  using Relation = kv::Compare::Relation;
  using What = kv::Compare::What;
  constexpr std::array<std::string_view, 4> kRelations = {"=", "!=", "<", ">"};  // as Relation
  kv::Compare compare{.key = source.text({.name = "key", .is_required = true}).value_or("")};
  size_t given = 0;
  for (const What what : {What::kVersion, What::kCreated, What::kModified}) {
    if (const auto number = source.number({verb::kNamesOf<What>[static_cast<size_t>(what)]})) {
      ++given;
      compare.what = what;
      compare.number = *number;
    }
  }
  if (const auto value = source.text({"value"})) {
    ++given;
    compare.what = What::kValue;
    compare.value = *value;
  }
  const auto exists = source.flag({"exists"});
  const auto is = source.text({"is"});
  // The version of an absent key is 0.
  const std::string_view name = exists.value_or(false) ? "!=" : is.value_or("=");
  const auto* const relation = std::find(kRelations.begin(), kRelations.end(), name);
  if (relation == kRelations.end()) {
    source.note(wrong("'is' must be =, !=, < or >"));
  } else if (given + (exists ? 1 : 0) != 1 || (exists && is)) {
    source.note(wrong(
        "a compare names one of version, created, modified, value, exists (which takes no 'is')"));
  } else {
    compare.relation = static_cast<Relation>(relation - kRelations.begin());
  }
  return compare;
}

// The field "op" is the name of a verb, and the other fields are those of that verb. Returns false
// if it names none of these.
template <class... V>
bool read_op(std::string_view name, kv::Form& form, std::variant<V...>& op) {
  return ((name == V::kVerb.name && (op = form.read<V>(), true)) || ...);
}

void read_ops(KvBody& body, std::string_view list, kv::Texts& texts, kv::Txn& txn) {
  std::vector<kv::Txn::Op>& ops = list == "then" ? txn.then : txn.otherwise;
  body.list({list}, [&](verb::FieldSource& item) {
    kv::Form form(item, txn.keyspace, texts);
    if (!read_op(item.text({"op"}).value_or(""), form, ops.emplace_back())) {
      // The item itself would report its other fields as unknown.
      body.note(wrong("'op' must be get, put, delete, touch, increment, append or set_range"));
    }
  });
}

Status read_fence_field(const json::value& value, kv::Texts& texts, verb::Fence& fence) {
  if (!value.is_object() || !fence.none()) {
    return wrong("'fence' must be an object, and must be given only once");
  }
  KvBody source(value.get_object(), texts);
  const std::string_view lock = source.text({"lock"}).value_or("");
  const uint64_t token = source.number({"token"}).value_or(0);
  const uint64_t domain = source.number({"domain"}).value_or(0);
  RETURN_IF_ERROR(source.finish());
  if (domain > UINT32_MAX) {
    return wrong("the 'domain' of a fence is too large");
  }
  fence = {verb::DomainId(static_cast<uint32_t>(domain)), lock, Token(token)};
  return verb::check(fence);
}

struct OpAnswerWriter {
  JsonWriter& out;
  Stamp now;

  void operator()(const Status& refusal) {
    out.key("error").begin_object().field("code", row_of(refusal.code()).name);
    if (refusal.reason() != Reason::kNone) {
      out.field("reason", row_of(refusal.reason()).name);
    }
    out.field("message", std::string_view(refusal.message())).end_object();
  }
  void operator()(const kv::Found& found) {
    write_fields(kv::ShownItem::of({}, found.item, true), now, out);
  }
  void operator()(const kv::Written& written) {
    write_fields(kv::PutResponse::of(written, {}), now, out);
    out.field("bytes", written.value_bytes);  // it may be that of an append
  }
  void operator()(const kv::Removed& removed) {
    write_fields(kv::DeleteResponse::of(removed, {}), now, out);
  }
  void operator()(const auto& answer) { write_fields(answer, now, out); }
};

}  // namespace

Status KvRows::txn(const Asked& asked, const Responder& responder) {
  Reading read;
  kv::WriteOptions options = read(read_write_options(asked.request));
  const json::object object = read(parse_object(asked.request.body));
  RETURN_IF_ERROR(read.status());
  kv::Texts texts;
  KvBody body(object, texts);
  kv::Txn txn{.keyspace = asked.keyspace};
  body.list({"compare"},
            [&txn](verb::FieldSource& item) { txn.compares.push_back(read_compare(item)); });
  read_ops(body, "then", texts, txn);
  read_ops(body, "else", texts, txn);
  if (const json::value* const fence = body.find("fence")) {
    body.note(read_fence_field(*fence, texts, options.fence));
  }
  RETURN_IF_ERROR(body.finish());
  api_.txn(txn, options,
           answer<kv::TxnDone>(responder, [](const kv::TxnDone& done, JsonWriter& out, Stamp now) {
             out.field("held", done.held).field("revision", done.revision.value());
             out.key("answers").begin_array();
             for (const kv::OpAnswer& each : done.answers) {
               out.begin_object();
               std::visit(OpAnswerWriter{out, now}, each);
               out.end_object();
             }
             out.end_array();
           }));
  return Status::success();
}

}  // namespace quorate::http
