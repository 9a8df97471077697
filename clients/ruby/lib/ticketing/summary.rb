# frozen_string_literal: true

module Ticketing
  # Describes real and fake tickets with values that JSON can hold.
  module Summary
    # Makes `to_yaml` write the result of `as_json`. It would otherwise follow the instance variables,
    # which lead to the secret.
    module Yaml
      def encode_with(coder)
        coder.represent_map(nil, as_json)
      end
    end

    module_function

    def of_ticket(ticket)
      keys = ticket.keys.map { |key| text_of(key) }
      { 'key' => keys.first, 'keys' => keys, 'token' => ticket.token, 'lease' => ticket.lease, 'lost' => ticket.lost? }
    end

    def text_of(key)
      text = Arguments.bytes_of('the key', key).force_encoding(Encoding::UTF_8)
      text.valid_encoding? ? text : text.unpack1('H*')
    end
  end
end
