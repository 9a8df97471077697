# frozen_string_literal: true

require_relative 'rig'

module Ticketing
  # Tests the protocol version, and its limits, labels and `inspect`.
  class VersionTest < Minitest::Test
    include Rig

    def advance(milliseconds)
      @now += milliseconds * MS
      @core.on_time(@now)
    end

    def reconnect(version)
      @core.disconnected(@core.link.serial, ConnectionError.new('reset'), @now)
      advance(1000)
      connect(version:)
    end

    def inspect_key
      call = Call.new
      [call, @core.inspect_key('k'.b, call, @now)]
    end

    def error_of(call)
      drain
      @effects.grep(Effects::Settled).find { |effect| effect.call.equal?(call) }&.error
    end

    def sent_text
      sent.map { |name, values| "#{name} #{values[:request_id]}" }.join(', ')
    end

    # REQ-VERSION-HIGHEST
    def test_the_hello_has_the_only_version_of_the_client
      [5, 6].each do |offered|
        reconnect(offered)
        assert_equal [5, 'test é'.b], @hello.values_at(:version, :label)
      end
    end

    # REQ-CONN-VERSION
    def test_a_server_without_that_version_gets_no_hello
      [[4, 4], [6, 9]].each do |low, high|
        start('ticketing://one:1')
        @core.open(call = Call.new, @now)
        @core.receive(@core.link.serial, ['TICKET', low, high, 0, 255, 'n' * 16].pack('a6CCCCa16'), @now)
        assert_empty sent
        assert_match(/no common version: the server speaks #{low} to #{high}, this client 5\z/, error_of(call).message)
      end
    end

    def test_an_inspect_is_resent_until_its_reply_timeout
      call, = inspect_key
      sent
      reconnect(5)
      assert_equal 'inspect 1', sent_text
      advance(9000) # A jump past the deadline would be a stall.
      assert_instance_of ConnectionError, error_of(call)
    end

    def test_a_refusal_fails_only_its_call
      kinds = { Constants::ERROR_UPGRADE_PENDING => InvalidArgumentError, Constants::ERROR_FORBIDDEN => AuthError }
      kinds.each do |code, kind|
        calls = [acquire(limit: 2), inspect_key]
        sent
        calls.each do |call, request|
          assert_nil error_of(call)
          reply(:error, request_id: request.id, code:, text: 'because')
          assert_instance_of kind, error_of(call)
          assert_includes error_of(call).message, 'because'
        end
      end
      assert_predicate @core.link, :ready?
    end

    def test_a_forbidden_renewal_is_logged_once
      held
      { 2 => 10_000, 3 => 1_000 }.each do |request_id, milliseconds|
        advance(milliseconds)
        assert_includes sent.map(&:first), 'extend'
        reply(:error, request_id:, code: Constants::ERROR_FORBIDDEN, text: 'only billing/')
      end
      lines = drain.grep(Effects::LogLine).map { |line| [line.level, line.text] }
      assert_equal [[:warn, 'could not renew the ticket for "k": forbidden: only billing/']], lines
    end

    def test_the_own_key_warning_considers_every_ticket_of_a_key
      held(lease: 60, limit: 2)
      @core.tickets.release(held(token: 8, lease: 60, limit: 2), nil, @now)
      acquire
      advance(10_000)
      held('later', token: 9, lease: 60)
      acquire('later')
      advance(10_000)
      drain
      assert_equal(2, @effects.grep(Effects::LogLine).count { |line| line.text.include?('holds itself') })
    end

    def test_labels_keep_unicode_and_replace_control_characters
      tail = ";ruby/#{VERSION}"
      { "müller café\n\u0085\xff😀" => 'müller café___😀', 'é'.b => 'é', 'é'.encode('ISO-8859-1') => 'é',
        "a#{'請' * 30}" => "a#{'請' * ((60 - tail.size) / 3)}…",
        'n' * (64 - tail.size) => 'n' * (64 - tail.size) }.each do |name, shown|
        assert_equal "#{shown}#{tail}".b, Label.from_name(name)
      end
      ['', "a\tb", "\u009f", "\xff".b, 'é' * 33, :label].each do |label|
        assert_raises(InvalidArgumentError) { Label.explicit(label) }
      end
    end
  end
end
