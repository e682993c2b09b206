# SPDX-License-Identifier: Apache-2.0
require "securerandom"
require "sidekiq"
require "sidekiq/api"
require "zlib"

sentinels = ENV["PORTS"].split.map { |port| { host: "127.0.0.1", port: port.to_i } }
redis = ENV["BY_SENTINEL"] ? { url: "redis://mymaster", sentinels: } : { url: ENV["URL"] }
if Sidekiq::VERSION.to_i >= 7
  Sidekiq.default_configuration.redis = redis
  Sidekiq.default_configuration[:poll_interval_average] = 1
else # Debian 12 has Sidekiq 6
  Redis.silence_deprecations = true
  Sidekiq.redis = redis
  Sidekiq.options[:poll_interval_average] = 1
end
Sidekiq.logger.level = :warn

class Run
  include Sidekiq::Job
  sidekiq_options retry: 1
  sidekiq_retry_in { 1 }

  def perform(name, payload = nil, sum = nil)
    name = "damaged" if payload && Zlib.crc32(name + payload) != sum
    File.write(ENV["RAN"], "#{name}\n", mode: "a")
    raise name if name == "broken" || (name == "flaky" && Run.count(name) == 1)
  end

  def self.count(name) = File.read(ENV["RAN"]).split.count(name)
end

def flow
  began = Time.now
  Run.perform_in(1, "delayed")
  sleep 0.05 until Run.count("delayed") == 1
  raise "too early" if Time.now - began < 1
  Run.perform_bulk([["plain"], ["flaky"], ["broken"]])
  sleep 0.2 until Sidekiq::Stats.new.then { |stats| [stats.processed, stats.failed] == [6, 3] }
  raise "the dead jobs are wrong" if Sidekiq::DeadSet.new.map(&:args) != [["broken"]]
  raise "the worker is not listed" if Sidekiq::ProcessSet.new.size != 1
end

def produce
  $stdout.sync = true
  $stdin.each_line do |line|
    Run.perform_async(line.strip)
    print "+#{line}"
  rescue StandardError => error
    print "-#{line}"
    warn error.inspect
    sleep 0.2
  end
end

def fill
  (0..).each_slice(ENV.fetch("BATCH", 1).to_i) do |numbers|
    jobs = numbers.map { |number| ["job#{number}", SecureRandom.hex(1000)] }
    Run.perform_bulk(jobs.map { |name, payload| [name, payload, Zlib.crc32(name + payload)] })
    puts(jobs.map { |name, _| "+#{name}" })
  end
end

def work = exec("sidekiq", "--require", File.expand_path(__FILE__), "--concurrency", "4")

send(ARGV[0]) if $PROGRAM_NAME == __FILE__
