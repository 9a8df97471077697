# frozen_string_literal: true

require_relative 'helper'
require_relative '../adapter/codec'

module Ticketing
  # Uses the golden vectors to check that this client produces the same bytes as every other client.
  class CodecTest < Minitest::Test
    FOLDER = File.expand_path('../../../spec/vectors', __dir__)
    NO_FIELDS = %w[id frame dir flags why wire error layer answer hash result].freeze

    def stanzas(name)
      found = File.read(File.join(FOLDER, name)).split("\n\n").drop(1).map do |part|
        part.lines(chomp: true).to_h { |line| line.split(/: ?/, 2) }
      end
      refute_empty found
      found
    end

    def unhex(text)
      [text.delete_prefix('x:')].pack('H*')
    end

    def fields(stanza)
      stanza.except(*NO_FIELDS).to_h do |name, text|
        value = if name == 'keys' then text.split(',').map { |key| unhex(key) }
                else
                  text.start_with?('x:') ? unhex(text) : Integer(text, 10)
                end
        [name.to_sym, value]
      end
    end

    # REQ-FRAME-BYTES: each request encodes to the expected bytes.
    def test_requests_encode_as_in_the_vectors
      stanzas('v5-client.vec').each do |stanza|
        assert_equal unhex(stanza['wire']), Codec.encode_request(stanza['frame'].to_sym, fields(stanza)), stanza['id']
      end
    end

    # REQ-FRAME-BYTES: each reply decodes to the expected fields.
    def test_replies_decode_as_in_the_vectors
      stanzas('v5-server.vec').each do |stanza|
        assert_equal [stanza['frame'].to_sym, fields(stanza)], Codec.decode_reply(unhex(stanza['wire'])), stanza['id']
      end
    end

    # REQ-FRAME-OP REQ-FRAME-LENGTH: malformed replies are rejected.
    def test_malformed_replies_are_rejected
      stanzas('v5-server-malformed.vec').each do |stanza|
        assert_raises(Wire::Malformed, stanza['id']) { Codec.decode_reply(unhex(stanza['wire'])) }
      end
    end

    # REQ-FRAME-SPLIT REQ-FRAME-BATCH: the reader gives the same result whether frames arrive in one
    # batch or byte by byte.
    def test_the_reader_returns_the_same_replies_however_the_bytes_are_split
      batch = stanzas('v5-server.vec').map { |stanza| unhex(stanza['wire']) }
      whole = read([batch.join])
      assert_equal batch.map { |frame| frame.getbyte(0) }, whole.map(&:op)
      assert_equal whole, read(batch.join.each_char)
    end

    def read(pieces)
      reader = Wire::ReplyReader.new
      pieces.flat_map do |piece|
        reader.add(piece)
        replies = []
        while (reply = reader.next)
          replies << reply
        end
        replies
      end
    end
  end
end
