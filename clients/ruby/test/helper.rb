# frozen_string_literal: true

$LOAD_PATH.unshift(File.expand_path('../lib', __dir__))
require 'minitest/autorun'
require 'json'
require 'logger'
require 'net/http'
require 'open3'
require 'timeout'
require 'tmpdir'
require 'ticketing'
require 'ticketing/testing'
require_relative 'proxy'
require_relative 'stubbing'

# Keep the developer's environment variables from affecting the clients and servers under test.
ENV.delete_if { |name, _| name.start_with?('TICKETING_') && name != 'TICKETING_TEST_SERVER' }

# All real time in the tests is a multiple of this many seconds.
UNIT_S = 0.05 * Float(ENV.fetch('TEST_TIME_SCALE', 1))

# A real server running in a separate process.
class TestServer
  # How long tests wait for an expected event. The limit allows for a heavily loaded machine.
  PATIENCE_S = 1200 * UNIT_S
  LAUNCHER = File.expand_path('../../test-server.sh', __dir__)

  # The shared server for tests that don't need special configuration.
  def self.shared
    @shared ||= new.tap { |server| Minitest.after_run { server.kill } }
  end

  def initialize(*arguments)
    @arguments = arguments
    start('127.0.0.1:0') unless arguments.include?('--listen')
    start if arguments.include?('--listen')
  end

  def url
    @ready['url']
  end

  def kill
    Process.kill(:KILL, @pid)
    Process.wait(@pid)
  end

  # Restarts a server that listens on a Unix socket. Another process could have taken a TCP port.
  def start_again
    start
  end

  def status
    JSON.parse(Net::HTTP.get(URI("http://#{@ready['http-listen']}/status")))
  end

  def empty?
    status.values_at('tickets', 'waiters').all?(&:zero?)
  end

  def self.eventually(what, seconds = PATIENCE_S)
    deadline = Process.clock_gettime(Process::CLOCK_MONOTONIC) + seconds
    until yield
      raise "not so within #{seconds} s: #{what}" if Process.clock_gettime(Process::CLOCK_MONOTONIC) > deadline

      sleep 0.01
    end
  end

  private

  def start(listen = nil)
    Dir.mktmpdir do |folder|
      ready = File.join(folder, 'ready')
      words = [LAUNCHER, *@arguments, *(['--listen', listen] if listen), '--http-listen', '127.0.0.1:0', '--ready-file',
               ready]
      @pid = Process.spawn(*words, out: File.join(folder, 'log'), err: %i[child out])
      TestServer.eventually("#{words.join(' ')} is ready") do
        ended = Process.wait(@pid, Process::WNOHANG)
        raise "no server: #{words.join(' ')}\n#{File.read(File.join(folder, 'log'))}" if ended

        File.exist?(ready) && File.read(ready).include?('pid=')
      end
      @ready = File.readlines(ready, chomp: true).to_h { |line| line.split('=', 2) }
    end
  end
end

# Fails a test that hangs, with a backtrace of its wait. This bounds every `pop` and `join`.
module Watchdog
  LIMIT_S = 5 * TestServer::PATIENCE_S

  def run
    watchdog = Thread.new(Thread.current) do |test|
      loop do # The test's clean-up may hang too.
        sleep LIMIT_S
        test.raise(Minitest::Assertion, "the test has not ended after #{LIMIT_S} s")
      end
    end
    super
  ensure
    watchdog.kill.join
  end

  Minitest::Test.prepend(self)
end

# Helpers for tests that use real clients.
module Connecting
  def connect(server = TestServer.shared, **options, &block)
    Ticketing.connect(server.url, logger: Logger.new(nil), release_on_close: true, **options, &block)
  end

  def expect_empty(server = TestServer.shared)
    TestServer.eventually('the server is empty') { server.empty? }
  end

  def with_timeout(&block)
    Timeout.timeout(TestServer::PATIENCE_S, &block)
  end

  # Checks one of the programs in interrupted_program.rb.
  def assert_exits_after_every_step(program)
    output, = Open3.capture2e(RbConfig.ruby, '--disable-gems', '-I', File.expand_path('../lib', __dir__),
                              File.expand_path('interrupted_program.rb', __dir__), TestServer.shared.url, name, program,
                              TestServer::PATIENCE_S.to_s)
    assert_match(/\A\d{2,}\n\z/, output)
  end

  # Releases a ticket through another client. With `wait`, returns once the holder knows.
  def release_from_other_client(ticket, wait: false)
    connect { |other| other.adopt("#{ticket.token}:#{ticket.key}").release }
    # The server tells only the client that extended the ticket last, so the holder has to ask.
    Thread.new do
      ticket.extend
    rescue Ticketing::LostError
      nil
    end.join(wait ? nil : 0)
    true
  end

  # Creates a temporary folder outside TMPDIR, which may be too long for the path of a Unix socket.
  def socket_folder(&block)
    Dir.mktmpdir('ticketing', '/tmp', &block)
  end

  def descriptor_count
    skip 'this system has no /proc' unless File.directory?('/proc/self/fd')
    Dir.children('/proc/self/fd').size
  end

  def with_variables(variables)
    ENV.update(variables)
    yield
  ensure
    variables.each_key { |name| ENV.delete(name) }
  end
end
