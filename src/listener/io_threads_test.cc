// SPDX-License-Identifier: Apache-2.0
// Tests that a stream keeps its contract with and without TLS, and with and without I/O threads.
#include "listener/io_threads.h"

#include <gtest/gtest.h>
#include <openssl/ssl.h>
#include <boost/asio/ssl/context.hpp>

#include <array>
#include <chrono>
#include <optional>
#include <string>
#include <thread>

#include "listener/socket_stream.h"

namespace quorate::listener {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;

std::shared_ptr<asio::ssl::context> self_signed_context() {
  auto context = std::make_shared<asio::ssl::context>(asio::ssl::context::tls_server);
  EVP_PKEY* const key = EVP_PKEY_Q_keygen(nullptr, nullptr, "ED25519");
  X509* const certificate = X509_new();
  X509_gmtime_adj(X509_getm_notBefore(certificate), 0);
  X509_gmtime_adj(X509_getm_notAfter(certificate), 0);
  X509_set_pubkey(certificate, key);
  X509_sign(certificate, key, nullptr);
  EXPECT_EQ(SSL_CTX_use_cert_and_key(context->native_handle(), certificate, key, nullptr, 1), 1);
  X509_free(certificate);
  EVP_PKEY_free(key);
  return context;
}

// Returns more bytes than the sockets can buffer. No part of them repeats.
std::string large_text() {
  std::string text;
  while (text.size() < 1'000'000) {
    text += std::to_string(text.size()) + std::string(100, ' ');
  }
  return text;
}

struct StreamMode {
  bool is_encrypted;
  size_t threads;
};

class Streams : public ::testing::TestWithParam<StreamMode> {
 protected:
  using Outcome = std::optional<Socket::Transfer>;

  Streams() {
    tcp::acceptor acceptor(loop_, tcp::endpoint(asio::ip::address_v4::loopback(), 0));
    acceptor.set_option(tcp::socket::send_buffer_size(100'000));
    peer_.open(tcp::v4());
    peer_.set_option(tcp::socket::receive_buffer_size(100'000));
    peer_.connect(acceptor.local_endpoint());
    peer_.set_option(tcp::no_delay(true));
    peer_.non_blocking(true);
    client_ = BIO_new_socket(peer_.native_handle(), BIO_NOCLOSE);
    std::shared_ptr<asio::ssl::context> tls;
    if (GetParam().is_encrypted) {
      tls = self_signed_context();
      client_ = BIO_push(BIO_new_ssl(client_context_.native_handle(), 1), client_);
    }
    stream_ = threads_->wrap(std::make_unique<SocketStream>(poller_, acceptor.accept(), tls));
    std::optional<IoError> result;
    stream_->handshake([&](const IoError& error) { result = error; });
    run_until([&] {
      BIO_do_handshake(client_);
      return result.has_value();
    });
    EXPECT_FALSE(*result);
  }
  ~Streams() override {
    if (GetParam().is_encrypted) {
      SSL_set_quiet_shutdown(client_tls(), 1);
    }
    BIO_free_all(client_);
  }

  SSL* client_tls() {
    SSL* tls = nullptr;
    BIO_ctrl(client_, BIO_C_GET_SSL, 0, &tls);
    return tls;
  }
  void run_until(UniqueFunction<bool()> is_done) {
    while (!is_done()) {
      loop_.run_one_for(std::chrono::milliseconds(1));  // the client's socket has no handler
    }
  }
  Stream::Done store_in(Outcome& outcome) {
    outcome.reset();
    return [&outcome, thread = std::this_thread::get_id()](const IoError& error, size_t size) {
      EXPECT_EQ(std::this_thread::get_id(), thread);
      EXPECT_FALSE(outcome.has_value());
      outcome = Socket::Transfer{error, size};
    };
  }
  Socket::Transfer await(const Outcome& outcome) {
    run_until([&] { return outcome.has_value(); });
    return *outcome;
  }
  void begin_read(size_t max) {
    input_.resize(max);
    stream_->read_some(asio::buffer(input_), store_in(read_));
  }
  std::string end_read() { return input_.substr(0, await(read_).size); }
  std::string read(size_t max) {
    begin_read(max);
    return end_read();
  }
  // Returns the number of bytes that the client's socket has accepted.
  size_t client_send(std::string_view text) {
    size_t size = 0;
    return BIO_write_ex(client_, text.data(), text.size(), &size) == 1 ? size : 0;
  }
  // Returns fewer bytes only if the stream has ended.
  std::string client_receive(size_t wanted) {
    std::string text(wanted, '\0');
    size_t total = 0;
    run_until([&] {
      size_t size = 0;
      if (BIO_read_ex(client_, &text[total], wanted - total, &size) != 1) {
        return !BIO_should_retry(client_);
      }
      total += size;
      return total == wanted;
    });
    return text.substr(0, total);
  }

  const std::string large_ = large_text();
  std::string input_;
  Outcome read_;
  Outcome written_;
  asio::io_context loop_;
  const std::shared_ptr<Poller> poller_ = *Poller::open(loop_);
  std::unique_ptr<IoThreads> threads_ = std::move(*IoThreads::start(loop_, GetParam().threads));
  asio::ssl::context client_context_{asio::ssl::context::tls_client};
  tcp::socket peer_{loop_};
  BIO* client_ = nullptr;
  std::unique_ptr<Stream> stream_;
};

TEST_P(Streams, operations_in_progress_continue_after_the_login) {
  begin_read(100);
  stream_->write({{}, asio::buffer("head", 4), {}, asio::buffer(large_)}, store_in(written_));
  stream_->on_authenticated();
  client_send("request");
  EXPECT_EQ(end_read(), "request");
  EXPECT_FALSE(written_.has_value());
  run_until([&] { return stream_->unacknowledged_bytes() > 0; });
  EXPECT_TRUE(client_receive(4 + large_.size()) == "head" + large_);
  EXPECT_EQ(await(written_).size, 4 + large_.size());
  run_until([&] { return stream_->unacknowledged_bytes() == 0; });
}

TEST_P(Streams, buffered_input_survives_the_login) {
  client_send("abcdefgh");
  EXPECT_EQ(read(3), "abc");
  begin_read(3);
  stream_->on_authenticated();
  EXPECT_EQ(end_read(), "def");
  stream_->on_authenticated();
  EXPECT_EQ(read(3), "gh");
}

TEST_P(Streams, a_large_write_is_encrypted_in_several_callbacks) {
  stream_->write({asio::buffer(large_)}, store_in(written_));
  if (GetParam().is_encrypted) {
    EXPECT_LT(peer_.available(), 20'000u);
  }
  EXPECT_TRUE(client_receive(large_.size()) == large_);
}

TEST_P(Streams, an_upload_arrives_in_order) {
  stream_->on_authenticated();
  std::string_view unsent = large_;
  std::string received;
  while (received.size() < large_.size()) {
    begin_read(300'000);
    run_until([&] {
      unsent.remove_prefix(client_send(unsent));
      return read_.has_value();
    });
    ASSERT_FALSE(read_->error);
    received += end_read();
  }
  EXPECT_TRUE(received == large_);
}

TEST_P(Streams, a_write_completes_before_the_read_of_the_next_request) {
  stream_->on_authenticated();
  input_.resize(100);
  for (int round = 0; round < 20; ++round) {
    stream_->read_some(asio::buffer(input_),
                       [this, done = store_in(read_)](const IoError& error, size_t size) mutable {
                         EXPECT_TRUE(written_.has_value());
                         done(error, size);
                       });
    stream_->write({asio::buffer("reply", 5)}, store_in(written_));
    EXPECT_EQ(client_receive(5), "reply");
    client_send("next");
    EXPECT_EQ(end_read(), "next");
  }
}

TEST_P(Streams, a_client_that_has_closed_its_side_still_receives_responses) {
  stream_->on_authenticated();
  client_send("last");
  EXPECT_FALSE(stream_->is_peer_closed());
  peer_.shutdown(tcp::socket::shutdown_send);
  run_until([&] { return stream_->is_peer_closed(); });
  EXPECT_EQ(read(100), "last");
  EXPECT_EQ(read(100), "");
  EXPECT_EQ(read_->error, asio::error::eof);
  stream_->write({asio::buffer(large_)}, store_in(written_));
  EXPECT_TRUE(client_receive(large_.size()) == large_);
}

TEST_P(Streams, reading_continues_after_the_output_has_ended) {
  stream_->on_authenticated();
  stream_->shutdown_write();
  run_until([&] { return is_closed_by_peer(peer_.native_handle()); });
  client_send("late");
  EXPECT_EQ(read(100), "late");
}

TEST_P(Streams, a_connection_reset_fails_both_operations) {
  stream_->on_authenticated();
  begin_read(100);
  stream_->write({asio::buffer(large_)}, store_in(written_));
  peer_.close();
  EXPECT_TRUE(await(read_).error);
  EXPECT_TRUE(await(written_).error);
}

TEST_P(Streams, close_fails_current_and_later_operations_asynchronously) {
  stream_->on_authenticated();
  for (int round = 0; round < 2; ++round) {
    begin_read(100);
    stream_->write({asio::buffer(large_)}, store_in(written_));
    stream_->close();
    EXPECT_FALSE(read_.has_value() || written_.has_value());
    EXPECT_TRUE(await(read_).error);
    EXPECT_TRUE(await(written_).error);
  }
  EXPECT_EQ(stream_->unacknowledged_bytes(), SIZE_MAX);
}

TEST_P(Streams, a_shutdown_sends_the_last_response_and_closes_the_socket) {
  stream_->on_authenticated();
  begin_read(100);
  stream_->write({asio::buffer("bye", 3)}, store_in(written_));
  stream_->close();
  threads_.reset();
  peer_.non_blocking(false);
  std::array<char, 8> bytes;
  EXPECT_EQ(BIO_read(client_, bytes.data(), bytes.size()), 3);
  EXPECT_EQ(BIO_read(client_, bytes.data(), bytes.size()), 0);  // with TLS, this is close_notify
  EXPECT_EQ(::recv(peer_.native_handle(), bytes.data(), bytes.size(), 0), 0);
}

INSTANTIATE_TEST_SUITE_P(Modes, Streams,
                         ::testing::Values(StreamMode{false, 0}, StreamMode{false, 2},
                                           StreamMode{true, 0}, StreamMode{true, 2}),
                         [](const auto& mode) {
                           return std::string(mode.param.is_encrypted ? "tls_" : "plain_") +
                                  std::to_string(mode.param.threads) + "_threads";
                         });

}  // namespace
}  // namespace quorate::listener
