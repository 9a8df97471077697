# frozen_string_literal: true

require_relative '../helper'

module Ticketing
  # Really forks. The test with a look-up runs in a network namespace that has only loopback.
  class ForkTest < Minitest::Test
    UNSHARE = %w[unshare --net --mount].freeze
    SET_UP = 'ip link set lo up && mount --bind "$0" /etc/resolv.conf && exec "$@"'
    WITH_THE_GEM = ['--disable-gems', '-I', File.expand_path('../../lib', __dir__), '-rticketing'].freeze

    # The name server is silent, so the look-up ends by its timeout. The program prints whether
    # another thread ran in the middle of the fork.
    PROGRAM = <<~RUBY
      now = -> { Process.clock_gettime(Process::CLOCK_MONOTONIC) }
      name_server = UDPSocket.new.tap { |socket| socket.bind('127.0.0.1', 53) }
      client = Ticketing.connect('ticketing://one.test', lazy: true)
      Thread.new { client.ping rescue nil }
      name_server.recv(512)
      client.close
      turns = []
      Thread.new { loop { turns << now.call; sleep 0.01 } }
      began = now.call
      Process.wait(fork { exit! })
      quarter = (now.call - began) / 4
      puts turns.any? { |turn| turn.between?(began + quarter, began + (3 * quarter)) }
    RUBY

    def test_other_threads_run_while_a_fork_waits_for_a_look_up
      skip 'a fork waits for look-ups only since Ruby 3.4' if Gem::Version.new(RUBY_VERSION) < Gem::Version.new('3.4')
      skip 'this test needs root, unshare and ip' unless system(*UNSHARE, 'ip', 'link', out: File::NULL, err: File::NULL)

      Dir.mktmpdir do |folder|
        conf = File.join(folder, 'resolv.conf')
        File.write(conf, "nameserver 127.0.0.1\noptions attempts:1 timeout:#{(60 * UNIT_S).ceil}\n")
        output, = Open3.capture2e(*UNSHARE, 'sh', '-c', SET_UP, conf, RbConfig.ruby, *WITH_THE_GEM, '-e', PROGRAM)
        assert_equal 'true', output.lines.last.chomp, output
      end
    end

    def test_any_ractor_can_fork
      skip 'only Ruby 3.4 has both the hook and forks in other Ractors' unless RUBY_VERSION.start_with?('3.4.')

      program = 'p Ractor.new { Process.wait2(fork { exit!(0) }).last.success? }.take'
      output, = Open3.capture2e(RbConfig.ruby, *WITH_THE_GEM, '-e', program)
      assert_equal 'true', output.lines.last.chomp, output
    end
  end
end
