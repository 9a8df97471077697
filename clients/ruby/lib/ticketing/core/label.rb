# frozen_string_literal: true

module Ticketing
  # The client's label, in the form that each protocol version accepts.
  class Label
    include Constants

    TAIL = ";ruby/#{VERSION}".freeze
    ROOM = LABEL_BYTES_MAX - TAIL.bytesize
    NOT_PRINTABLE = /[^\x21-\x7e]/
    private_constant :TAIL, :ROOM, :NOT_PRINTABLE

    # Builds a label from the client's name (sanitised and cut to fit), the language and the
    # library's version.
    def self.from_name(name)
      ascii = utf8(name).gsub(NOT_PRINTABLE, '_')
      # In the C locale, which many containers have, Ruby doesn't know that a variable holds UTF-8.
      name = name.dup.force_encoding(Encoding::UTF_8) if [Encoding::BINARY, Encoding::US_ASCII].include?(name.encoding)
      text = utf8(name).gsub(/\p{Cc}/, '_')
      new(text.byteslice(0, ROOM).scrub('') + TAIL, ascii[0, ROOM] + TAIL)
    end

    # Validates the `label` option, which is meant for tests.
    def self.explicit(text)
      data = Arguments.bytes_of('the label', text)
      return new(data, data.gsub(NOT_PRINTABLE, '_')) if !data.empty? && Wire::Checks.label?(data)

      raise InvalidArgumentError, "the label must have 1 to #{LABEL_BYTES_MAX} bytes of UTF-8 and no control characters " \
                                  "(got #{text.inspect})"
    end

    def self.utf8(text)
      text.encode(Encoding::UTF_8, invalid: :replace, undef: :replace, replace: '_')
    end
    private_class_method :utf8

    def initialize(text, ascii)
      @text = text.b
      @ascii = ascii.b
    end

    def bytes_for(version)
      version >= Wire::SHARING_VERSION ? @text : @ascii
    end
  end
end
