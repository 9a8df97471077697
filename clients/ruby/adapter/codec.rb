# frozen_string_literal: true

module Ticketing
  # Encodes and decodes all client and server frames. Only tests and the adapter use this module.
  # Values are Integers or binary Strings, except for `keys`, which is an Array of binary Strings.
  module Codec
    include Constants

    # The layout of each frame: its opcode, fixed fields (with their `pack` formats) and
    # variable-length tail.
    FRAMES = {
      'client' => {
        'hello' => [OP_HELLO, { version: 'C', client_id: 'Q>', connection: 'N', client_nonce: 'a16', mac: 'a32' }, :label],
        'acquire' => [OP_ACQUIRE, { request_id: 'Q>', wait_ms: 'N', lease_ms: 'N' }, :key],
        'acquire_set' => [OP_ACQUIRE_SET, { request_id: 'Q>', wait_ms: 'N', lease_ms: 'N' }, :keys],
        'acquire_limited' => [OP_ACQUIRE_LIMITED, { request_id: 'Q>', wait_ms: 'N', lease_ms: 'N', limit: 'n' }, :key],
        'inspect' => [OP_INSPECT, { request_id: 'Q>' }, :key],
        'release' => [OP_RELEASE, { request_id: 'Q>', token: 'Q>' }, :key],
        'extend' => [OP_EXTEND, { request_id: 'Q>', token: 'Q>', lease_ms: 'N' }, :key],
        'cancel' => [OP_CANCEL, { request_id: 'Q>', acquire_id: 'Q>' }, :key],
        'ping' => [OP_PING, { echo: 'Q>' }, nil]
      },
      'server' => {
        'welcome' => [REPLY_WELCOME, { role: 'C', keepalive_s: 'n', fingerprint: 'a32', proof: 'a32' }, :leader],
        'granted' => [REPLY_GRANTED, { request_id: 'Q>', token: 'Q>', waited_ms: 'N' }, nil],
        'timed_out' => [REPLY_TIMED_OUT, { request_id: 'Q>' }, nil],
        'overloaded' => [REPLY_OVERLOADED, { request_id: 'Q>' }, nil],
        'released' => [REPLY_RELEASED, { request_id: 'Q>' }, nil],
        'not_held' => [REPLY_NOT_HELD, { request_id: 'Q>' }, nil],
        'extended' => [REPLY_EXTENDED, { request_id: 'Q>', lease_ms: 'N' }, nil],
        'cancelled' => [REPLY_CANCELLED, { request_id: 'Q>' }, nil],
        'dropped' => [REPLY_DROPPED, { token: 'Q>', reason: 'C' }, nil],
        'holders' => [REPLY_HOLDERS, { request_id: 'Q>', holders: 'N', waiters: 'N', paused_ms: 'N' }, :oldest],
        'leader' => [REPLY_LEADER, {}, :leader],
        'error' => [REPLY_ERROR, { request_id: 'Q>', code: 'C' }, :text],
        'ping' => [REPLY_PING, { echo: 'Q>' }, nil]
      }
    }.freeze
    BODY_BYTES = { 'client' => CLIENT_BODY_BYTES, 'server' => SERVER_BODY_BYTES }.freeze
    SIZES = { 'C' => 1, 'n' => 2, 'N' => 4, 'Q>' => 8, 'a16' => 16, 'a32' => 32 }.freeze

    module_function

    # Returns a complete frame, including the header. Raises Wire::Malformed if a value is missing
    # or out of range.
    def encode(direction, name, values)
      operation, fixed, tail = frames_of(direction)[name] || refuse("a #{direction} sends no frame #{name}")
      expected = fixed.keys + [tail].compact
      refuse("#{name} takes #{expected.join(', ')}") unless values.keys.sort == expected.sort
      body = fixed.map { |field, format| pack(field, format, values[field]) }.join
      body << (tail == :keys ? pack_keys(values[:keys]) : values[tail]) if tail
      refuse("a body of #{body.bytesize} bytes") if body.bytesize > 0xFFFF
      frame = [operation, body.bytesize].pack('Cn') << body
      decode(direction, frame)
      frame
    end

    # Returns the name and values of a complete frame. Raises Wire::Malformed if the frame is
    # invalid.
    def decode(direction, frame)
      frames = frames_of(direction)
      name, (operation, fixed, tail) = frames.find { |_, layout| layout.first == frame.getbyte(0) }
      refuse("a #{direction} sends no such op") unless name
      body = body_of(direction, operation, frame)
      values = fixed.keys.zip(body.unpack(fixed.values.join)).to_h
      check_values(direction, name, values)
      rest = body.byteslice((fixed.values.sum { |format| SIZES[format] })..)
      values[tail] = tail == :keys ? parse_keys(rest) : rest if tail
      check_label(rest, values[:version]) if tail == :label
      Wire::Holders.parse(rest) if tail == :oldest
      [name, values]
    end

    def frames_of(direction)
      FRAMES[direction] || refuse("#{direction} is neither client nor server")
    end

    def body_of(direction, operation, frame)
      refuse('the header is cut off') if frame.bytesize < HEADER_BYTES
      length = frame.unpack1('xn')
      low, high = BODY_BYTES[direction][operation]
      refuse("a body of #{length} bytes: #{low} to #{high} are possible") unless length.between?(low, high)
      refuse('the body has another length') unless frame.bytesize == HEADER_BYTES + length
      frame.byteslice(HEADER_BYTES..)
    end

    def pack(field, format, value)
      fits = if format.start_with?('a') then value.is_a?(String) && value.bytesize == SIZES[format]
             else
               value.is_a?(Integer) && value.between?(0, (256**SIZES[format]) - 1)
             end
      refuse("#{field} does not fit #{SIZES[format]} bytes") unless fits
      [value].pack(format)
    end

    def pack_keys(keys)
      refuse('too many or too long keys') if keys.size > 255 || keys.any? { |key| key.bytesize > 255 }
      keys.reduce([keys.size].pack('C')) { |packed, key| packed << key.bytesize << key }
    end

    def parse_keys(tail)
      count, rest = tail.unpack('Ca*')
      refuse("#{count} keys") unless count.between?(SET_KEYS_MIN, SET_KEYS_MAX)
      keys = Array.new(count) do
        length = rest.getbyte(0) || 0
        refuse('a key is too short, too long or cut off') unless length.between?(KEY_BYTES_MIN, KEY_BYTES_MAX)
        key = rest.byteslice(1, length)
        rest = rest.byteslice((1 + length)..) || ''
        key
      end
      refuse('the keys do not fill the body') unless rest.empty? && pack_keys(keys) == tail
      refuse('the keys are not in rising order') unless keys.each_cons(2).all? { |one, other| (one <=> other).negative? }
      keys
    end

    def check_label(label, version)
      valid = version >= Wire::SHARING_VERSION ? Wire::Checks.label?(label) : !label.match?(/[^\x21-\x7e]/n)
      refuse("the label is not valid in version #{version}") unless valid
    end

    def check_values(direction, name, values)
      if direction == 'client'
        lease_ms = values[:lease_ms]
        refuse("lease_ms is #{lease_ms}") if lease_ms && !lease_ms.between?(LEASE_MS_MIN, LEASE_MS_MAX)
        refuse("limit is #{values[:limit]}") if values.fetch(:limit, HOLDER_LIMIT_MIN) < HOLDER_LIMIT_MIN
      elsif name == 'welcome' then Wire::Checks.welcome(values[:role], values[:keepalive_s])
      elsif name == 'dropped' then Wire::Checks.drop_reason(values[:reason])
      elsif name == 'error' then Wire::Checks.error_code(values[:code])
      end
    end

    def refuse(why)
      raise Wire::Malformed, why
    end
  end
end
