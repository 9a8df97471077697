# frozen_string_literal: true

module Ticketing
  # Validates arguments before anything is sent. Each error message explains what is wrong with the
  # value and says which values are allowed.
  module Arguments
    include Constants

    REFERENCE = /\A([1-9]\d{0,19}):((?:[A-Za-z0-9\-._~]|%\h\h)+)\z/
    TOKEN_MAX = (2**64) - 1
    private_constant :REFERENCE, :TOKEN_MAX

    module_function

    # Returns a key's wire form, including the prefix. Binary strings are used unchanged, and text
    # is encoded as UTF-8.
    def wire_key(key, prefix = '')
      sent = bytes_of('the key', key)
      sent = prefix.b << sent unless prefix.empty?
      return sent if !key.empty? && sent.bytesize <= KEY_BYTES_MAX
      raise InvalidArgumentError, "the key is empty: it must have 1 to #{KEY_BYTES_MAX} bytes" if key.empty?

      counted = prefix.empty? ? '' : ' with its prefix'
      raise InvalidArgumentError, "the key has #{sent.bytesize} bytes#{counted}: the limit is #{KEY_BYTES_MAX}"
    end

    def bytes_of(name, text)
      raise InvalidArgumentError, "#{name} must be a String (got #{text.class})" unless text.is_a?(String)
      return text.b if text.ascii_only? || text.encoding == Encoding::BINARY
      raise InvalidArgumentError, "#{name} is not valid #{text.encoding}: #{text.dump}" unless text.valid_encoding?

      text.encode(Encoding::UTF_8).b
    rescue EncodingError => e
      raise InvalidArgumentError, "#{name} can't be written in UTF-8: #{e.message}"
    end

    # Deduplicates a set of keys and sorts them by their encoded bytes. Returns two lists: the
    # encoded keys to send to the server, and the same keys as the caller supplied them.
    def wire_set(keys, prefix = '')
      unless keys.is_a?(Enumerable)
        raise InvalidArgumentError, "the keys must be an Array or another Enumerable (got #{keys.class})"
      end

      pairs = keys.map { |key| [wire_key(key, prefix), key.dup.freeze] }
      pairs = pairs.uniq(&:first).sort_by(&:first) if pairs.size > 1
      return pairs.transpose if pairs.size.between?(1, SET_KEYS_MAX)

      raise InvalidArgumentError, "the set has #{pairs.size} different keys: it must have 1 to #{SET_KEYS_MAX}"
    end

    def key_prefix(prefix)
      data = bytes_of('key_prefix', prefix)
      return data if data.bytesize < KEY_BYTES_MAX

      raise InvalidArgumentError, "key_prefix has #{data.bytesize} bytes: the limit is #{KEY_BYTES_MAX - 1}, " \
                                  'to leave room for a key'
    end

    # Converts seconds to whole milliseconds, rounding up. The value is first rounded to the nearest
    # nanosecond to remove floating-point error.
    def whole_ms(name, seconds)
      return seconds * 1000 if seconds.is_a?(Integer) && seconds >= 0 && seconds * 1000 <= WAIT_MS_MAX

      ns = (rational(name, seconds) * 1_000_000_000).round
      raise InvalidArgumentError, "#{name} must not be negative (got #{seconds})" if ns.negative? || seconds.negative?

      ms = (ns + 999_999) / 1_000_000
      return ms if ms <= WAIT_MS_MAX

      raise InvalidArgumentError, "#{name} must be at most #{WAIT_MS_MAX / 1000.0} seconds (got #{seconds})"
    end

    def rational(name, seconds)
      raise TypeError unless seconds.respond_to?(:to_r) && seconds.respond_to?(:negative?)

      seconds.to_r
    rescue TypeError, FloatDomainError
      raise InvalidArgumentError, "#{name} must be a finite number of seconds (got #{shown(seconds)})"
    end

    # Like `whole_ms`, but rejects 0.
    def positive_ms(name, seconds)
      ms = whole_ms(name, seconds)
      raise InvalidArgumentError, "#{name} must be greater than 0 (got #{seconds})" if ms.zero?

      ms
    end

    def wait_ms(seconds)
      forever?(seconds) ? WAIT_MS_FOREVER : whole_ms('wait_timeout', seconds)
    end

    def forever?(seconds)
      case seconds
      when :forever, Float::INFINITY then true
      else false
      end
    end

    # Returns a flag, or nil for the default. Ruby would take any other value, such as the string
    # "false", for true.
    def optional_flag(name, value)
      case value
      when true, false, nil then value
      else raise InvalidArgumentError, "#{name} must be true or false (got #{shown(value)})"
      end
    end

    # Returns nil, or an object that has the method which the client will call.
    def responding(name, value, method)
      return value if value.nil? || value.respond_to?(method)

      raise InvalidArgumentError, "#{name} must respond to #{method} (got #{value.class})"
    end

    # Returns the limit to send, or nil for an exclusive ticket.
    def wire_limit(limit, shared)
      optional_flag('shared', shared)
      return (HOLDER_LIMIT_SHARED if shared) if limit.nil?
      raise InvalidArgumentError, 'pass either limit: or shared: true, not both' if shared

      unless limit.is_a?(Integer) && limit.between?(1, HOLDER_LIMIT_MAX)
        raise InvalidArgumentError, "limit must be an Integer from 1 to #{HOLDER_LIMIT_MAX} (got #{shown(limit)})"
      end

      limit if limit >= HOLDER_LIMIT_MIN
    end

    def exclusive_set(limit, shared)
      return if limit.nil? && !shared

      raise InvalidArgumentError, "a set can't have limit: or shared:, which apply only to acquiring a single key"
    end

    # Builds the reference that `hand_over` returns. It consists of the ticket's token and first
    # key, including the key prefix.
    def format_reference(token, key)
      "#{token}:#{key.b.gsub(/[^A-Za-z0-9\-._~]/n) { |byte| format('%%%02X', byte.ord) }}"
    end

    # Splits a hand-over reference into its token and key.
    def parse_reference(reference)
      digits, escaped = reference.is_a?(String) && reference.ascii_only? && reference.match(REFERENCE)&.captures
      key = escaped&.b&.gsub(/%(\h\h)/n) { Regexp.last_match(1).hex.chr }
      return [digits.to_i, key] if key && digits.to_i <= TOKEN_MAX && key.bytesize <= KEY_BYTES_MAX

      raise InvalidArgumentError, "#{shown(reference)} is not a reference from hand_over: <token>:<key>"
    end

    # Validates a secret. The error message never includes the secret.
    def secret(text)
      data = text.is_a?(String) && text.b
      refuse_secret("must be a String (got #{text.class})") unless data
      refuse_secret('contains a NUL or a line break') if data.match?(/[\0\r\n]/n)
      return data if data.bytesize <= SECRET_BYTES_MAX

      refuse_secret("has #{data.bytesize} bytes: the limit is #{SECRET_BYTES_MAX}")
    end

    # Error reporters can list the variables of the frame that raises, so that frame must not have the secret.
    def refuse_secret(problem)
      raise InvalidArgumentError, "the secret #{problem}"
    end

    # Formats an argument for a message. Ruby's `inspect` keeps characters that hide or reorder text.
    def shown(value)
      text = value.inspect.encode(Encoding::UTF_8, invalid: :replace, undef: :replace)
      text.gsub(/[\p{Cf}\p{Zl}\p{Zp}]/) { |character| character.dump[1..-2] }
    end

    # Returns untrusted text with every byte that is not printable ASCII replaced by `?`.
    def sanitised(text)
      text.b.gsub(/[^\x20-\x7e]/n, '?').force_encoding(Encoding::UTF_8)
    end

    # Formats keys for use in a message.
    def quoted(keys)
      keys.map(&:dump).join(', ')
    end
  end
end
