# frozen_string_literal: true

require_relative 'helper'

module Ticketing
  # Tests that `require` loads all that the client needs. Threads race for anything that is loaded on
  # first use, and one of them can see a class that is only half defined.
  class LoadingTest < Minitest::Test
    PROGRAM = <<~RUBY
      require 'ticketing'
      loaded = $LOADED_FEATURES.dup
      Ticketing.connect(ARGV[0], on_event: proc {}) do |client|
        client.acquire(ARGV[1]) { |ticket| [ticket.extend.inspect, ticket.as_json, client.inspect(ARGV[1])] }
        catch { |tag| client.acquire_set([ARGV[1], 'loading']) { throw tag } }
      end
      begin
        Ticketing.connect(ARGV[0].sub('ticketing:', 'ticketings:'), connect_for: 0.2)
      rescue Ticketing::ConnectionError
        p $LOADED_FEATURES - loaded
      end
    RUBY

    def test_using_a_client_loads_nothing
      output, = Open3.capture2e(RbConfig.ruby, '--disable-gems', '-I', File.expand_path('../lib', __dir__), '-e', PROGRAM,
                                TestServer.shared.url, name)
      assert_equal "[]\n", output
    end
  end
end
