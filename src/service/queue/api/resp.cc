// SPDX-License-Identifier: Apache-2.0
// QUEUE commands that do not fit the convention of verb_rows.h: lists of structs as words.
#include "service/queue/api/protocols.h"

#include <string>
#include <vector>

#include "resp/place.h"
#include "resp/protocol/reply_sink.h"
#include "resp/protocol/words_source.h"
#include "resp/verb_rows.h"
#include "service/queue/state.h"

namespace quorate::resp {
namespace {

namespace queue = service::queue;
using Taken = Session::Taken;

template <class Write>
Taken produce(Client& client, const queue::Produce& produce, Write write_reply) {
  const std::optional<Ticket> ticket = begin_write_of(client, produce.queue);
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  client.context().of<queue::State>().call(
      produce, call_options(client),
      [place = place_of(client, *ticket), write_reply](const Result<queue::Produced>& produced,
                                                       const state::Origin&) {
        place.finish([&](Reply& reply) {
          if (produced.ok()) {
            write_reply(*produced, reply);
          } else {
            write_refusal(produced.status(), reply);
          }
        });
      });
  return Taken::kYes;
}

int64_t number_of(const queue::Produced::Place& place) {
  return static_cast<int64_t>(place.id.value());
}

// QUEUE.PRODUCE name body [options]
Taken start_produce(Client& client, Arguments arguments) {
  queue::Produce command{arguments[1], {{}}};
  queue::Produce::Message& message = command.messages.front();
  if (const Status status = read_words(arguments.subspan(3), message); !status.ok()) {
    return client.refuse("ERR " + status.message());
  }
  message.body = arguments[2];
  return produce(client, command, [](const queue::Produced& produced, Reply& reply) {
    reply.integer(number_of(produced.messages.front()));
  });
}

// QUEUE.PRODUCEMANY name body [body ...]
Taken start_produce_many(Client& client, Arguments arguments) {
  queue::Produce command{arguments[1], {}};
  for (const std::string_view body : arguments.subspan(2)) {
    command.messages.push_back({.body = body});
  }
  return produce(client, command, [](const queue::Produced& produced, Reply& reply) {
    reply.array(produced.messages.size());
    for (const queue::Produced::Place& place : produced.messages) {
      reply.integer(number_of(place));
    }
  });
}

constexpr std::string_view kSince = "7.0.15";
constexpr uint32_t kSend = kWrite | kNoScript | kNoMulti;

constexpr Row kQueueCommands[] = {
    {"queue.produce", -3, kSend, 1, 1, 1, "queue", kSince,
     "Sends a message, with KEY, HEADER, PRIORITY, DELAY, TTL or ID; gives its number.",
     start_produce},
    {"queue.producemany", -3, kSend, 1, 1, 1, "queue", kSince,
     "Sends messages, all or none; gives their numbers.", start_produce_many},
};

}  // namespace

std::span<const Row> queue_rows() { return kQueueCommands; }

}  // namespace quorate::resp
