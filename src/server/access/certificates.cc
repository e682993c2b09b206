// SPDX-License-Identifier: Apache-2.0
#include "server/access/certificates.h"

#include <fcntl.h>
#include <openssl/bio.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#include <boost/asio/ip/address.hpp>
#include <cerrno>
#include <cstring>
#include <ctime>
#include <memory>

#include "base/format.h"
#include "base/time.h"

namespace quorate::server {
namespace {

template <auto release>
struct OpenSslDeleter {
  template <class T>
  void operator()(T* object) const {
    release(object);
  }
};
using Key = std::unique_ptr<EVP_PKEY, OpenSslDeleter<EVP_PKEY_free>>;
using Certificate = std::unique_ptr<X509, OpenSslDeleter<X509_free>>;
using Bio = std::unique_ptr<BIO, OpenSslDeleter<BIO_free_all>>;
using Extension = std::unique_ptr<X509_EXTENSION, OpenSslDeleter<X509_EXTENSION_free>>;

Status openssl_error(const std::string& what) {
  char text[256] = "unknown";
  if (const unsigned long code = ERR_get_error(); code != 0) {
    ERR_error_string_n(code, text, sizeof text);
  }
  ERR_clear_error();
  return {Code::kInternal, str_format("{}: {}", what, text)};
}

Status creation_error(const std::string& path) {
  return {errno == EEXIST ? Code::kAlreadyExists : Code::kUnavailable,
          str_format("{}: {}", path, std::strerror(errno))};
}

bool path_exists(const std::string& path) { return ::access(path.c_str(), F_OK) == 0; }

std::string_view contents_of(BIO* memory) {
  char* bytes = nullptr;
  const long size = BIO_get_mem_data(memory, &bytes);
  return {bytes, static_cast<size_t>(size)};
}

bool is_ip_address(const std::string& host) {
  boost::system::error_code error;
  (void)boost::asio::ip::make_address(host, error);
  return !error;
}

Status write_key_and_certificate(const std::string& stem, X509* certificate, EVP_PKEY* key) {
  const Bio key_text(BIO_new(BIO_s_mem()));
  const Bio certificate_text(BIO_new(BIO_s_mem()));
  if (PEM_write_bio_PrivateKey(key_text.get(), key, nullptr, nullptr, 0, nullptr, nullptr) != 1 ||
      PEM_write_bio_X509(certificate_text.get(), certificate) != 1) {
    return openssl_error("writing " + stem);
  }
  RETURN_IF_ERROR(write_new_file(stem + ".key", contents_of(key_text.get()), 0600));
  return write_new_file(stem + ".pem", contents_of(certificate_text.get()), 0644);
}

Result<Certificate> read_certificate(const std::string& path) {
  const Bio file(BIO_new_file(path.c_str(), "r"));
  Certificate certificate(
      file == nullptr ? nullptr : PEM_read_bio_X509(file.get(), nullptr, nullptr, nullptr));
  if (certificate == nullptr) {
    return openssl_error("reading " + path);
  }
  return certificate;
}

Result<Key> read_key(const std::string& path) {
  const Bio file(BIO_new_file(path.c_str(), "r"));
  Key key(file == nullptr ? nullptr
                          : PEM_read_bio_PrivateKey(file.get(), nullptr, nullptr, nullptr));
  if (key == nullptr) {
    return openssl_error("reading " + path);
  }
  return key;
}

bool add_extension(X509* certificate, X509* issuer, int id, const std::string& value) {
  X509V3_CTX context;
  X509V3_set_ctx(&context, issuer, certificate, nullptr, nullptr, 0);
  const Extension extension(X509V3_EXT_conf_nid(nullptr, &context, id, value.c_str()));
  return extension != nullptr && X509_add_ext(certificate, extension.get(), -1) == 1;
}

// Creates a certificate that still lacks its extensions and its signature.
Result<Certificate> new_unsigned_certificate(EVP_PKEY* key, const std::string& name, int days) {
  Certificate certificate(X509_new());
  unsigned char serial[16];
  if (certificate == nullptr || RAND_bytes(serial, sizeof serial) != 1) {
    return openssl_error("creating a certificate");
  }
  serial[0] &= 0x7f;  // a serial number must be positive
  BIGNUM* const number = BN_bin2bn(serial, sizeof serial, nullptr);
  const bool has_serial = BN_to_ASN1_INTEGER(number, X509_get_serialNumber(certificate.get()));
  BN_free(number);
  X509_NAME* const subject = X509_get_subject_name(certificate.get());
  const bool has_subject =
      X509_NAME_add_entry_by_txt(subject, "O", MBSTRING_UTF8,
                                 reinterpret_cast<const unsigned char*>("Quorate"), -1, -1, 0) &&
      X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_UTF8,
                                 reinterpret_cast<const unsigned char*>(name.c_str()), -1, -1, 0);
  // Valid from an hour ago, to tolerate clock skew.
  const bool has_validity =
      X509_gmtime_adj(X509_getm_notBefore(certificate.get()), -3600) != nullptr &&
      X509_time_adj_ex(X509_getm_notAfter(certificate.get()), days, 0, nullptr);
  if (!has_serial || !has_subject || !has_validity || X509_set_version(certificate.get(), 2) != 1 ||
      X509_set_pubkey(certificate.get(), key) != 1) {
    return openssl_error("creating a certificate");
  }
  return certificate;
}

// Returns the subject alternative names in OpenSSL's syntax, such as "DNS:node-1,IP:10.0.0.1".
std::string subject_alt_names(const CertificateSpec& request) {
  std::string text = "DNS:" + request.name;
  for (const std::string& host : request.hosts) {
    text += (is_ip_address(host) ? ",IP:" : ",DNS:") + host;
  }
  return text;
}

// Nodes identify each other by the name "node-N", so no other certificate may contain such a name.
Status check_no_node_impersonation(const std::string& name, const CertificateSpec& request) {
  constexpr std::string_view kPrefix = "node-";
  const bool is_node = name.size() > kPrefix.size() &&
                       ::strncasecmp(name.c_str(), kPrefix.data(), kPrefix.size()) == 0 &&
                       name.find_first_not_of("0123456789", kPrefix.size()) == name.npos;
  const std::string stem = request.file.substr(request.file.rfind('/') + 1);
  if (is_node && ::strcasecmp(name.c_str(), stem.c_str()) != 0) {
    return {
        Code::kInvalidArgument,
        str_format(
            "the certificate {} must not name '{}', because its owner could then pose as that node",
            stem, name)};
  }
  return Status::success();
}

std::string hosts_of(X509* certificate) {
  auto* names = static_cast<GENERAL_NAMES*>(
      X509_get_ext_d2i(certificate, NID_subject_alt_name, nullptr, nullptr));
  const Bio text(BIO_new(BIO_s_mem()));
  for (int i = 0; i < sk_GENERAL_NAME_num(names); ++i) {
    BIO_puts(text.get(), i == 0 ? "" : " ");
    GENERAL_NAME_print(text.get(), sk_GENERAL_NAME_value(names, i));
  }
  GENERAL_NAMES_free(names);
  return std::string(contents_of(text.get()));
}

}  // namespace

Status write_new_file(const std::string& path, std::string_view content, mode_t mode) {
  const int file = ::open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode);
  if (file < 0) {
    return creation_error(path);
  }
  const bool written =
      ::write(file, content.data(), content.size()) == std::ssize(content) && ::fsync(file) == 0;
  Status status;
  if (!written) {
    status = creation_error(path);
  }
  ::close(file);
  return status;
}

// Validates the host strictly, because it is inserted into an OpenSSL configuration string.
Status check_host(const std::string& host) {
  const std::string_view name = std::string_view(host).substr(host.starts_with("*.") ? 2 : 0);
  // A string of only digits and dots is a mistyped IP address, so do not accept it as a DNS name.
  const bool is_name = host.size() <= 253 && name.find_first_not_of("0123456789.") != name.npos &&
                       name.find_first_not_of(
                           "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                           "0123456789.-_") == name.npos;
  if (is_name || (is_ip_address(host) && !host.contains('%'))) {
    return Status::success();
  }
  return {Code::kInvalidArgument,
          str_format("'{}' is not a valid host name or IP address without a port", host)};
}

Status ensure_authority(const std::string& directory) {
  if (::mkdir(directory.c_str(), 0755) != 0 && errno != EEXIST) {
    return creation_error(directory);
  }
  const std::string stem = directory + "/ca";
  if (path_exists(stem + ".pem") && path_exists(stem + ".key")) {
    return Status::success();
  }
  const Key key(EVP_EC_gen("P-256"));
  if (key == nullptr) {
    return openssl_error("generating a private key");
  }
  const Result<Certificate> certificate =
      new_unsigned_certificate(key.get(), "Quorate authority", kCaValidityDays);
  RETURN_IF_ERROR(certificate);
  X509* const x509 = certificate->get();
  X509_set_issuer_name(x509, X509_get_subject_name(x509));
  const bool has_extensions =
      add_extension(x509, x509, NID_basic_constraints, "critical,CA:TRUE,pathlen:0") &&
      add_extension(x509, x509, NID_key_usage, "critical,keyCertSign,cRLSign") &&
      add_extension(x509, x509, NID_subject_key_identifier, "hash");
  if (!has_extensions || X509_sign(x509, key.get(), EVP_sha256()) == 0) {
    return openssl_error("signing the authority");
  }
  return write_key_and_certificate(stem, x509, key.get());
}

Status make_certificate(const std::string& directory, const CertificateSpec& request) {
  for (const std::string& host : request.hosts) {
    RETURN_IF_ERROR(check_host(host));
    RETURN_IF_ERROR(check_no_node_impersonation(host, request));
  }
  RETURN_IF_ERROR(check_no_node_impersonation(request.name, request));
  const std::string stem = str_format("{}/{}", directory, request.file);
  if (path_exists(stem + ".pem")) {
    return {Code::kAlreadyExists, stem + ".pem exists: remove it first, if you want a new one"};
  }
  const Result<Certificate> authority = read_certificate(directory + "/ca.pem");
  RETURN_IF_ERROR(authority);
  const Result<Key> authority_key = read_key(directory + "/ca.key");
  RETURN_IF_ERROR(authority_key);
  const Key key(EVP_EC_gen("P-256"));
  if (key == nullptr) {
    return openssl_error("generating a private key");
  }
  const Result<Certificate> certificate =
      new_unsigned_certificate(key.get(), request.name, kCertificateDays);
  RETURN_IF_ERROR(certificate);
  X509* const x509 = certificate->get();
  X509_set_issuer_name(x509, X509_get_subject_name(authority->get()));
  // A node's certificate must also be valid as a TLS client certificate, because nodes connect to
  // each other.
  const char* const usage = request.is_server ? "serverAuth,clientAuth" : "clientAuth";
  const bool has_extensions =
      add_extension(x509, authority->get(), NID_basic_constraints, "critical,CA:FALSE") &&
      add_extension(x509, authority->get(), NID_key_usage, "critical,digitalSignature") &&
      add_extension(x509, authority->get(), NID_ext_key_usage, usage) &&
      add_extension(x509, authority->get(), NID_authority_key_identifier, "keyid") &&
      add_extension(x509, authority->get(), NID_subject_alt_name, subject_alt_names(request));
  if (!has_extensions || X509_sign(x509, authority_key->get(), EVP_sha256()) == 0) {
    return openssl_error("signing " + request.file);
  }
  return write_key_and_certificate(stem, x509, key.get());
}

Result<std::string> describe_certificate(const std::string& file) {
  const Result<Certificate> certificate = read_certificate(file);
  RETURN_IF_ERROR(certificate);
  char name[128] = "";
  X509_NAME_get_text_by_NID(X509_get_subject_name(certificate->get()), NID_commonName, name,
                            sizeof name);
  tm end{};
  ASN1_TIME_to_tm(X509_get0_notAfter(certificate->get()), &end);
  const std::string expiry_date = format_utc(::timegm(&end), "%F");
  const std::string hosts = hosts_of(certificate->get());
  return str_format("{}  {}until {}", name, hosts.empty() ? "" : hosts + "  ", expiry_date);
}

Result<bool> is_valid_for(const std::string& file, const std::string& host) {
  const Result<Certificate> certificate = read_certificate(file);
  RETURN_IF_ERROR(certificate);
  if (is_ip_address(host)) {
    return X509_check_ip_asc(certificate->get(), host.c_str(), 0) == 1;
  }
  return X509_check_host(certificate->get(), host.data(), host.size(), 0, nullptr) == 1;
}

Result<Stamp> certificate_expiry(const std::string& file) {
  const Result<Certificate> certificate = read_certificate(file);
  RETURN_IF_ERROR(certificate);
  std::tm end = {};
  if (ASN1_TIME_to_tm(X509_get0_notAfter(certificate->get()), &end) != 1) {
    return openssl_error("reading the expiry date of " + file);
  }
  return Stamp::from_millis(int64_t{::timegm(&end)} * 1'000);
}

Result<int64_t> days_left(const std::string& file) {
  const Result<Stamp> end = certificate_expiry(file);
  RETURN_IF_ERROR(end);
  constexpr int64_t kDayMillis = 86'400'000;
  const int64_t millis_left = end->millis() - int64_t{std::time(nullptr)} * 1'000;
  return millis_left / kDayMillis - (millis_left < 0 ? 1 : 0);
}

}  // namespace quorate::server
