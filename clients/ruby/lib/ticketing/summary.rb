# frozen_string_literal: true

module Ticketing
  # Describes tickets, events and inspections with values that JSON can hold. A token is a string,
  # because JavaScript and `jq` round a number of that size.
  module Summary
    # Makes `to_yaml` write the result of `as_json`. It would otherwise follow the instance variables,
    # which lead to the secret.
    module Yaml
      def encode_with(coder)
        coder.represent_map(nil, as_json)
      end
    end

    # Makes `JSON.generate` write the result of `as_json`, also without Rails.
    module Json
      def to_json(*args)
        as_json.to_json(*args)
      end
    end

    # Gives a Struct a `to_h` and an `as_json` for logging.
    module Fields
      include Json

      def to_h(&block)
        fields = super(&nil)
        fields[:token] &&= fields[:token].to_s
        fields[:keys] &&= fields[:keys].map { |key| Summary.text_of(key) }
        fields[:holders] &&= fields[:holders].map(&:to_h)
        fields.to_h(&block)
      end

      def as_json(_options = nil)
        to_h.transform_keys(&:to_s).tap do |fields|
          fields['holders'] &&= holders.map(&:as_json)
        end
      end
    end

    module_function

    def of_ticket(ticket)
      keys = ticket.keys.map { |key| text_of(key) }
      { 'key' => keys.first, 'keys' => keys, 'token' => ticket.token.to_s, 'lease' => ticket.lease,
        'lost' => ticket.lost? }
    end

    def text_of(key)
      text = Arguments.bytes_of('the key', key).force_encoding(Encoding::UTF_8)
      text.valid_encoding? ? text : text.unpack1('H*')
    end
  end
end
