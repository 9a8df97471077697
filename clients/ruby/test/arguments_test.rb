# frozen_string_literal: true

require_relative 'helper'

module Ticketing
  # Tests that arguments are validated before anything is sent.
  class ArgumentsTest < Minitest::Test
    BYTE = 0xFF.chr

    def refused(text, &block)
      assert_match text, assert_raises(InvalidArgumentError, &block).message
    end

    def test_messages_escape_the_characters_that_reorder_text
      refused(/\A"a\\u202Eb" is not a reference/) { Arguments.parse_reference("a\u202Eb") }
      refused(/got "a\\u202E\\n"/) { Label.explicit("a\u202E\n") }
      refused(/a\\u202Eb" can't be read/) { SecretFile.new("/missing/a\u202Eb") }
      refused(/such as ".*a\\u202Eb"\z/) { SecretFile.new("/missing/~/a\u202Eb") }
    end

    # REQ-ARGS-KEY REQ-ARGS-TEXT REQ-FRAME-BYTES: text keys are encoded as UTF-8, binary keys are
    # left unchanged, and invalid keys are rejected.
    def test_keys_are_encoded_and_invalid_ones_rejected
      assert_equal 'é'.b, Arguments.wire_key('é')
      assert_equal 'é'.b, Arguments.wire_key('é'.encode('ISO-8859-1'))
      assert_equal BYTE, Arguments.wire_key(BYTE)
      refused(/not valid UTF-8/) { Arguments.wire_key(BYTE.dup.force_encoding('UTF-8')) }
      refused(/empty/) { Arguments.wire_key('', 'prefix') }
      refused(/129 bytes with its prefix/) { Arguments.wire_key('k' * 128, 'p') }
      refused(/must be a String \(got Symbol\)/) { Arguments.wire_key(:key) }
    end

    # REQ-ARGS-SET REQ-ARGS-SETSIZE: a set's keys are sorted and deduplicated. A set is rejected
    # unless it has 1 to 16 distinct keys.
    def test_sets_are_sorted_deduplicated_and_limited_in_size
      assert_equal [['a', 'b', BYTE]] * 2, Arguments.wire_set([BYTE, 'b', 'a', 'b'])
      refused(/0 different keys/) { Arguments.wire_set([]) }
      refused(/17 different keys/) { Arguments.wire_set(('a'..'q').to_a) }
      refused(/must be an Array/) { Arguments.wire_set('key') }
    end

    # REQ-ARGS-DURATION REQ-ARGS-ROUND: valid durations are rounded up to whole milliseconds, and
    # invalid ones are rejected.
    def test_durations_are_rounded_up_and_invalid_ones_rejected
      assert_equal 100, Arguments.whole_ms('it', 0.1)
      assert_equal 1, Arguments.whole_ms('it', Rational(1, 1_000_000))
      assert_equal 4_294_967_294, Arguments.whole_ms('it', 4_294_967.294)
      [-1, Float::NAN, Float::INFINITY, 4_294_967.295, '1', nil].each do |value|
        refused(/it must/) { Arguments.whole_ms('it', value) }
      end
      refused(/greater than 0/) { Arguments.positive_ms('it', 0) }
    end

    # REQ-HANDOVER-FORM: parsing a hand-over reference returns the original token and key. Malformed
    # references are rejected.
    def test_references_round_trip_and_malformed_ones_are_rejected
      key = "a/b #{BYTE}%".b
      assert_equal '7:a%2Fb%20%FF%25', Arguments.format_reference(7, key)
      assert_equal [7, key], Arguments.parse_reference('7:a%2Fb%20%FF%25')
      ['', '7', '7:', '0:a', '7:a b', '7:%G0', "7:a\n", nil, '18446744073709551616:a'].each do |text|
        refused(/not a reference/) { Arguments.parse_reference(text) }
      end
    end

    # REQ-URL-FORMS: valid URLs are parsed into endpoints, and malformed ones are rejected.
    def test_urls_are_parsed_and_malformed_ones_rejected
      endpoints, tls = Urls.parse('ticketings://one,[::1]:7,two:8')
      assert_equal ['one:5225', '[::1]:7', 'two:8'], endpoints.map(&:to_s)
      assert tls
      assert_equal '/a b', Urls.parse('ticketing+unix:///a%20b').first.first.path
      %w[one:1 ticketing:// ticketing://one:0 ticketing://one/x ticketing://::1 ticketing+unix://x
         ticketing://[fe80::1%eth0] ticketing://[fe80::1%25eth0]:7].each do |url|
        assert_raises(InvalidArgumentError, url) { Urls.parse(url) }
      end
    end

    # REQ-ERROR-PASSWORD: if a URL contains a password, the error message does not reveal the
    # password.
    def test_no_error_shows_a_password
      %w[redis://u:hunter2@h ticketing://u:hunter2@h ticketing://hunter2@h:x ticketing://h?p=hunter2].each do |url|
        refute_match(/hunter2/, assert_raises(InvalidArgumentError) { Urls.parse(url) }.message)
      end
    end
  end
end
