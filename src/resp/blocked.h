// SPDX-License-Identifier: Apache-2.0
// Blocked: a client's blocking command. Blockers: all of them at this node, by the keys that they
// wait for, and the holds of those that have popped.
//
// An attempt is the command itself, as a read if it will probably find nothing; so waiting writes
// no log. A client stands in the lines of its keys before its first attempt, and the feed tells the
// lines of every change after it. So no change gets lost between an attempt and the wait.
//
//   1. The clients of one node are served in the order in which they came.
//   2. What a client has popped goes back unless the response has reached the client's machine,
//      and this node has kept running for a moment after it.
#pragma once

#include <list>
#include <map>
#include <memory>
#include <string>
#include <tuple>
#include <vector>

#include "resp/protocol/connection.h"
#include "resp/pubsub/feed.h"

namespace quorate::resp {

class Blocked;
class Client;
struct Context;

// The group of a command, and the slot of one of its keys.
struct Route {
  GroupId group = {};
  uint16_t slot = 0;
  bool has_keys = false;  // otherwise any group will do
};

class Blockers final : private Feed::Listener {
 public:
  explicit Blockers(Context& context) : context_(context) {}
  ~Blockers() override;

  [[nodiscard]] size_t size() const { return size_; }
  // Ends the holds of a connection that is closed.
  void release(uint64_t connection);

 private:
  friend class Blocked;
  using Subject = std::tuple<kv::KeyspaceId, std::string>;
  using Line = std::list<Blocked*>;
  using Lines = std::map<Subject, Line, std::less<>>;
  struct Followed {
    size_t clients = 0;
    Revision after = Revision(UINT64_MAX);  // the feed tells of the changes after this
  };
  struct UnackedPop {
    std::string pop_id;
    std::weak_ptr<Connection> connection;
    uint64_t end = 0;  // of the response in the output of the connection
    Instant due;

    [[nodiscard]] bool has_arrived() const;
    [[nodiscard]] bool goes_back(Instant now) const;
  };

  void on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) override;
  void on_gap(GroupId group) override;
  void add_unacked_pop(Client& client, GroupId group, std::string pop_id);
  void release_due();
  void send_release(GroupId group, const std::vector<std::string>& pop_ids, bool gives_back);

  Context& context_;
  Lines lines_;
  std::map<GroupId, Followed> groups_;
  size_t size_ = 0;
  std::map<std::tuple<uint64_t, uint64_t, GroupId>, UnackedPop>
      unacked_pops_;  // by connection and series
  bool is_release_planned_ = false;
};

class Blocked : public std::enable_shared_from_this<Blocked> {
 public:
  // REQUIRES: the client's `uses` are those of this command.
  Blocked(Client& client, const redis::Command& command, Arguments arguments, Route route,
          Ticket ticket);

  void begin();
  // Ends the wait with the reply of a timeout, or with an error, unless an attempt that is under
  // way succeeds.
  void end_wait(std::string_view error = {});
  // The client will get no reply.
  void abandon();
  [[nodiscard]] bool is_waiting() const { return !at_timeout_.empty(); }

 private:
  friend class Blockers;
  void attempt(bool as_write);
  void send(bool as_write);
  void on_answer(const Status& status, const kv::Ran& ran);
  void wait(const kv::Ran& ran);
  void end(const Status& status, std::string_view reply);

  Client& client_;
  Blockers& blockers_;
  const redis::Command& command_;
  const Route route_;
  const Ticket ticket_;
  const redis::Type type_;  // that it waits for
  std::string words_;       // encoded
  std::string pop_id_;      // of the last attempt
  std::vector<std::pair<Blockers::Lines::iterator, Blockers::Line::iterator>> places_;
  std::shared_ptr<Connection> connection_;  // is kept alive until the end
  std::string at_timeout_;                            // the reply
  std::string error_;
  env::TimerId timer_ = {};
  Revision seen_;  // the last change of its keys
  bool is_asking_ = false;
  bool is_over_ = false;
  bool has_left_ = false;
};

}  // namespace quorate::resp
