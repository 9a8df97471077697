# frozen_string_literal: true

require_relative 'rig'
require 'stringio'

module Ticketing
  # Tests what the client says about its environment variables. No test connects.
  class VariablesTest < Minitest::Test
    include Connecting
    include Rig

    UNSET = /; TICKETING_URL is unset, so the client tried the default address\z/

    def refuse_connection
      @core.disconnected(@core.link.serial, ConnectionError.new('connection refused'), @now)
    end

    def failure_of_opening(url)
      start(url)
      @core.open(call = Call.new, @now)
      block_given? ? yield : refuse_connection
      outcome(call)
    end

    def failure_of_ping
      @core.ping(call = Call.new, @now)
      refuse_connection
      advance(10)
      outcome(call)
    end

    def warnings_of(value, **options)
      log = StringIO.new
      logger = Logger.new(log, formatter: ->(*, text) { "#{text}\n" })
      with_variables('TICKETING_KEY_PREFIX' => value) { Ticketing.connect(lazy: true, logger:, **options).close }
      log.string.lines(chomp: true)
    end

    # REQ-URL-UNSET
    def test_only_a_failure_at_the_default_address_names_the_variable
      assert_match UNSET, failure_of_opening(nil).message
      url = 'ticketing://127.0.0.1:5225'
      refute_match(/TICKETING_URL/, failure_of_opening(url).message)
      with_variables('TICKETING_URL' => url) { refute_match(/TICKETING_URL/, failure_of_opening(nil).message) }
    end

    def test_a_refused_secret_names_the_variable_too
      error = failure_of_opening(nil) do
        @core.receive(@core.link.serial, ['TICKET', 4, 5, 0, 255, 'n' * 16].pack('a6CCCCa16'), @now)
        reply(:error, request_id: 0, code: Constants::ERROR_AUTH_FAILED, text: '')
      end
      assert_instance_of AuthError, error
      assert_match UNSET, error.message
    end

    def test_a_call_names_the_variable_until_the_client_has_connected
      start(nil, reply_timeout: 0.01)
      assert_match(/connection refused; TICKETING_URL is unset/, failure_of_ping.message)
      advance(100)
      connect
      advance(6000)
      refuse_connection
      assert_match(/connection refused\)\z/, failure_of_ping.message)
    end

    # REQ-URL-PREFIXVARIABLE
    def test_a_client_warns_if_the_variable_differs_from_its_prefix
      expected = 'TICKETING_KEY_PREFIX is "staging/", but this client\'s key prefix is "a/"; ' \
                 "the client doesn't read that variable, so pass its value as key_prefix:"
      assert_equal [expected], warnings_of('staging/', key_prefix: 'a/')
      assert_raises(InvalidArgumentError) { warnings_of('staging/') }
      assert_empty warnings_of('staging/', key_prefix: '')
      assert_equal 1, warnings_of('a/ ', key_prefix: 'a/').size
      assert_empty warnings_of('', key_prefix: 'a/')
      assert_empty warnings_of('é/', key_prefix: 'é/')
    end

    # REQ-BYTES-CUTNAME
    def test_a_client_warns_of_a_cut_name_unless_a_label_replaces_it
      with_variables('TICKETING_NAME' => 'é' * 32) do
        assert_match(/\Athe name 'é{32}' is too long, .* 'é+…'; use at most \d+ bytes\z/, warnings_of('').join)
        assert_empty warnings_of('', label: 'l')
      end
    end
  end
end
