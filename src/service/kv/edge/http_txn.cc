// SPDX-License-Identifier: Apache-2.0
// The row of transactions: JSON to compares and operations, and their answers back.
#include <boost/json/array.hpp>

#include "edge/http/arguments.h"
#include "service/kv/edge/http_rows.h"

namespace quorate::edge::http {

namespace json = boost::json;
namespace kv = service::kv;

namespace {

Result<std::string_view> key_of(const json::object& object, Arena& arena) {
  const Result<std::optional<std::string_view>> key = bytes_field(object, "key", arena);
  RETURN_IF_ERROR(key);
  if (!key->has_value()) {
    return wrong("each compare and each operation needs a key");
  }
  return **key;
}

Result<kv::Lifetime> lifetime_of(const json::object& object, kv::Lifetime unsaid) {
  const Result<std::optional<Duration>> ttl = duration_field(object, "ttl");
  RETURN_IF_ERROR(ttl);
  return ttl->has_value() ? kv::Lifetime::lasting(**ttl) : unsaid;
}

Result<int64_t> delta_of(const json::object& object) {
  const json::value* by = object.if_contains("by");
  if (by == nullptr) {
    return int64_t{1};
  }
  if (by->is_int64()) {
    return by->get_int64();
  }
  return wrong("'by' must be a whole number of 64 bits");
}

// ---- compares ----------------------------------------------------------------------------------

struct RelationRow {
  std::string_view name;
  kv::Compare::Relation value;
};
constexpr RelationRow kRelations[] = {{"=", kv::Compare::Relation::kEqual},
                                      {"!=", kv::Compare::Relation::kNotEqual},
                                      {"<", kv::Compare::Relation::kLess},
                                      {">", kv::Compare::Relation::kGreater}};

Result<kv::Compare::Relation> relation_of(const json::object& object) {
  const Result<std::optional<std::string>> name = text_field(object, "is");
  RETURN_IF_ERROR(name);
  for (const RelationRow& row : kRelations) {
    if (row.name == name->value_or("=")) {
      return row.value;
    }
  }
  return wrong("'is' must be =, !=, < or >");
}

struct NumberRow {
  std::string_view name;
  kv::Compare::What what;
};
constexpr NumberRow kNumbers[] = {{"version", kv::Compare::What::kVersion},
                                  {"created", kv::Compare::What::kCreated},
                                  {"modified", kv::Compare::What::kModified}};

Result<kv::Compare> read_compare(const json::object& object, Arena& arena) {
  RETURN_IF_ERROR(check_fields(object, {"key", "key_base64", "version", "created", "modified",
                                        "value", "value_base64", "exists", "is"}));
  Reading read;
  kv::Compare compare{.key = read(key_of(object, arena)), .relation = read(relation_of(object))};
  const auto value = read(bytes_field(object, "value", arena));
  const auto exists = read(flag_field(object, "exists"));
  size_t told = 0;
  for (const NumberRow& row : kNumbers) {
    if (const auto number = read(number_field(object, row.name))) {
      ++told;
      compare.what = row.what;
      compare.number = *number;
    }
  }
  RETURN_IF_ERROR(read.status());
  if (value) {
    ++told;
    compare.what = kv::Compare::What::kValue;
    compare.value = *value;
  }
  if (exists) {  // the version of an absent key is 0
    ++told;
    compare.relation = *exists ? kv::Compare::Relation::kNotEqual : kv::Compare::Relation::kEqual;
  }
  if (told != 1 || (exists && object.contains("is"))) {
    return wrong(
        "a compare names one of version, created, modified, value, exists (which takes "
        "no 'is')");
  }
  return compare;
}

// ---- operations --------------------------------------------------------------------------------

using Op = kv::Txn::Op;

Result<Op> read_get(const json::object& object, std::string_view key, Arena&) {
  RETURN_IF_ERROR(check_fields(object, {"op", "key", "key_base64", "keys_only"}));
  const Result<std::optional<bool>> keys_only = flag_field(object, "keys_only");
  RETURN_IF_ERROR(keys_only);
  return Op(kv::Get{.key = key, .with_value = !keys_only->value_or(false)});
}

Result<Op> read_put(const json::object& object, std::string_view key, Arena& arena) {
  RETURN_IF_ERROR(
      check_fields(object, {"op", "key", "key_base64", "value", "value_base64", "ttl", "keep_ttl",
                            "if_absent", "if_present", "if_version", "if_modified", "if_value",
                            "if_value_base64", "return_previous"}));
  Reading read;
  const auto value = read(bytes_field(object, "value", arena));
  const bool keep = read(flag_field(object, "keep_ttl")).value_or(false);
  const bool previous = read(flag_field(object, "return_previous")).value_or(false);
  const kv::Condition condition = read(read_condition(object, arena));
  const kv::Lifetime lifetime =
      read(lifetime_of(object, keep ? kv::Lifetime::keep() : kv::Lifetime()));
  RETURN_IF_ERROR(read.status());
  if (!value || (keep && object.contains("ttl"))) {
    return wrong("a put needs a value, and 'ttl' or 'keep_ttl', not both");
  }
  return Op(kv::Put{.key = key,
                    .value = *value,
                    .lifetime = lifetime,
                    .condition = condition,
                    .with_previous = previous});
}

Result<Op> read_delete(const json::object& object, std::string_view key, Arena& arena) {
  RETURN_IF_ERROR(
      check_fields(object, {"op", "key", "key_base64", "if_present", "if_version", "if_modified",
                            "if_value", "if_value_base64", "return_previous"}));
  Reading read;
  const kv::Condition condition = read(read_condition(object, arena));
  const bool previous = read(flag_field(object, "return_previous")).value_or(false);
  RETURN_IF_ERROR(read.status());
  return Op(kv::Delete{.key = key, .condition = condition, .with_previous = previous});
}

Result<Op> read_touch(const json::object& object, std::string_view key, Arena&) {
  RETURN_IF_ERROR(check_fields(object, {"op", "key", "key_base64", "ttl", "persist", "when"}));
  Reading read;
  const bool persist = read(flag_field(object, "persist")).value_or(false);
  const std::string name = read(text_field(object, "when")).value_or("always");
  const kv::Lifetime lifetime = read(lifetime_of(object, kv::Lifetime()));
  const kv::Touch::When when = read(parse_when(name));
  RETURN_IF_ERROR(read.status());
  if ((lifetime == kv::Lifetime()) != persist) {
    return wrong("give either 'ttl' or 'persist'");
  }
  return Op(kv::Touch{.key = key, .lifetime = lifetime, .when = when});
}

Result<Op> read_increment(const json::object& object, std::string_view key, Arena&) {
  RETURN_IF_ERROR(check_fields(object, {"op", "key", "key_base64", "by", "ttl"}));
  Reading read;
  const int64_t delta = read(delta_of(object));
  const kv::Lifetime lifetime = read(lifetime_of(object, kv::Lifetime::keep()));
  RETURN_IF_ERROR(read.status());
  return Op(kv::Increment{.key = key, .delta = delta, .lifetime = lifetime});
}

Result<Op> read_append(const json::object& object, std::string_view key, Arena& arena) {
  RETURN_IF_ERROR(check_fields(object, {"op", "key", "key_base64", "value", "value_base64"}));
  const Result<std::optional<std::string_view>> value = bytes_field(object, "value", arena);
  RETURN_IF_ERROR(value);
  return Op(kv::Append{.key = key, .value = value->value_or("")});
}

Result<Op> read_set_range(const json::object& object, std::string_view key, Arena& arena) {
  RETURN_IF_ERROR(
      check_fields(object, {"op", "key", "key_base64", "offset", "value", "value_base64"}));
  Reading read;
  const std::string_view value = read(bytes_field(object, "value", arena)).value_or("");
  const uint64_t offset = read(number_field(object, "offset")).value_or(0);
  RETURN_IF_ERROR(read.status());
  return Op(kv::SetRange{.key = key, .offset = offset, .value = value});
}

struct OpRow {
  std::string_view name;
  Result<Op> (*read)(const json::object& object, std::string_view key, Arena& arena);
};
constexpr OpRow kOps[] = {{"get", read_get},
                          {"put", read_put},
                          {"delete", read_delete},
                          {"touch", read_touch},
                          {"increment", read_increment},
                          {"append", read_append},
                          {"set_range", read_set_range}};

Result<Op> read_op(const json::object& object, Arena& arena) {
  Reading read;
  const std::string name = read(text_field(object, "op")).value_or("");
  const std::string_view key = read(key_of(object, arena));
  RETURN_IF_ERROR(read.status());
  for (const OpRow& row : kOps) {
    if (row.name == name) {
      return row.read(object, key, arena);
    }
  }
  return wrong("'op' must be get, put, delete, touch, increment, append or set_range");
}

// Each element of the list `name`, an object, by `read`.
template <class T, class Read>
Status read_list(const json::object& body, std::string_view name, std::vector<T>& list, Read read) {
  const json::value* found = body.if_contains({name.data(), name.size()});
  if (found == nullptr) {
    return Status::success();
  }
  if (!found->is_array()) {
    return wrong("'" + std::string(name) + "' must be a list of objects");
  }
  for (const json::value& each : found->get_array()) {
    if (!each.is_object()) {
      return wrong("'" + std::string(name) + "' must be a list of objects");
    }
    Result<T> element = read(each.get_object());
    RETURN_IF_ERROR(element);
    list.push_back(std::move(*element));
  }
  return Status::success();
}

// ---- answers -----------------------------------------------------------------------------------

struct OpAnswerWriter {
  JsonWriter& out;
  Stamp now;

  void operator()(const Status& refusal) {
    out.key("error").begin_object().field("code", row_of(refusal.code()).name);
    out.field("message", std::string_view(refusal.message())).end_object();
  }
  void operator()(const kv::Found& found) { write_item(found.item, true, now, out); }
  void operator()(const kv::Written& written) {
    out.field("version", written.version).field("revision", written.revision.value());
    out.field("bytes", written.value_bytes);
    write_previous(written.previous, now, out);
  }
  void operator()(const kv::Removed& removed) {
    out.field("count", removed.count);
    write_previous(removed.previous, now, out);
  }
  void operator()(const kv::Touched& touched) {
    out.field("count", touched.count);
    write_expiry(touched.expires, now, out);
  }
  void operator()(const kv::Counted& counted) {
    out.field("value", counted.value).field("version", counted.version);
    out.field("revision", counted.revision.value());
  }
};

}  // namespace

Status KvRows::txn(const Asked& asked, const Responder& responder) {
  RETURN_IF_ERROR(refuse_tags(asked.request));
  Reading read;
  kv::WriteOptions options = read(read_write_options(asked.request));
  const json::object body = read(read_body(asked.request, {"compare", "then", "else", "fence"}));
  RETURN_IF_ERROR(read.status());
  Arena arena;
  RETURN_IF_ERROR(read_fence(body, arena, options));
  kv::Txn txn;
  txn.keyspace = asked.keyspace;
  const auto op = [&](const json::object& object) {
    Result<Op> made = read_op(object, arena);
    if (made.ok()) {
      std::visit([&](auto& fields) { fields.keyspace = asked.keyspace; }, *made);
    }
    return made;
  };
  RETURN_IF_ERROR(read_list(body, "compare", txn.compares, [&](const json::object& object) {
    return read_compare(object, arena);
  }));
  RETURN_IF_ERROR(read_list(body, "then", txn.then, op));
  RETURN_IF_ERROR(read_list(body, "else", txn.otherwise, op));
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

}  // namespace quorate::edge::http
