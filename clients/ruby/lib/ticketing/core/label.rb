# frozen_string_literal: true

module Ticketing
  # Builds the label with which a client introduces itself, as a binary string.
  module Label
    include Constants

    TAIL = ";ruby/#{VERSION}".freeze
    ROOM = LABEL_BYTES_MAX - TAIL.bytesize
    private_constant :TAIL, :ROOM

    # Builds a label from the client's name (sanitised and cut to fit), the language and the
    # library's version.
    def self.from_name(name)
      (fitted(sanitised(name)) + TAIL).b
    end

    # Returns a warning if the name doesn't fit into the label.
    def self.cut_warning(name)
      text = sanitised(name)
      return if text.bytesize <= ROOM

      "the name '#{text}' is too long, so others see it as '#{fitted(text)}'; use at most #{ROOM} bytes"
    end

    def self.sanitised(name)
      # In the C locale, which many containers have, Ruby doesn't know that a variable holds UTF-8.
      name = name.dup.force_encoding(Encoding::UTF_8) if [Encoding::BINARY, Encoding::US_ASCII].include?(name.encoding)
      name.encode(Encoding::UTF_8, invalid: :replace, undef: :replace, replace: '_').gsub(/\p{Cc}/, '_')
    end

    def self.fitted(text)
      text.bytesize <= ROOM ? text : "#{text.byteslice(0, ROOM - '…'.bytesize).scrub('')}…"
    end
    private_class_method :sanitised, :fitted

    # Validates the `label` option, which is meant for tests.
    def self.explicit(text)
      data = Arguments.bytes_of('the label', text)
      return data if !data.empty? && Wire::Checks.label?(data)

      raise InvalidArgumentError, "the label must have 1 to #{LABEL_BYTES_MAX} bytes of UTF-8 and no control characters " \
                                  "(got #{Arguments.shown(text)})"
    end
  end
end
