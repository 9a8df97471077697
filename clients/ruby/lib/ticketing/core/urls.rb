# frozen_string_literal: true

require 'ipaddr'

module Ticketing
  # A server address: either a host and port, or a Unix socket path.
  Endpoint = Struct.new(:host, :port, :path) do
    # Whether the host has to be looked up.
    def name?
      !path && !host.include?(':') && !host.match?(Urls::IPV4)
    end

    def to_s
      return "unix:#{path}" if path

      host.include?(':') ? "[#{host}]:#{port}" : "#{host}:#{port}"
    end
  end

  # Parses URLs. Error messages never include any part of a URL that could be a password. The error
  # for an unsupported scheme shows only the scheme.
  module Urls
    FORMS = 'ticketing://host:port, ticketing://host:port,host:port, ticketings://host:port (TLS) ' \
            'or ticketing+unix:///path'
    HOST = /\A[A-Za-z0-9._-]+\z/
    ADDRESS = /\A(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9._-]+))(?::(\d{1,5}))?\z/
    OCTET = /25[0-5]|(?:2[0-4]|1\d|[1-9])?\d/
    IPV4 = /\A#{OCTET}(?:\.#{OCTET}){3}\z/
    WITH_SCHEME = %r{\A([A-Za-z0-9+.-]+)://(.*)\z}m
    QUOTE = /\A(?:["'`]|\xe2\x80[\x98\x99\x9c\x9d])/n
    private_constant :FORMS, :HOST, :ADDRESS, :OCTET, :WITH_SCHEME, :QUOTE

    module_function

    # Returns the URL's endpoints in order, and whether to use TLS.
    def parse(url)
      refuse("the URL must be a String (got #{url.class})") unless url.is_a?(String)
      scheme, found, rest = trimmed(url).partition('://')
      scheme = scheme.downcase
      refuse('the URL does not begin with a scheme') if found.empty? || !scheme.delete('+').match?(HOST)
      unless %w[ticketing ticketings ticketing+unix].include?(scheme)
        refuse("the URL begins with #{scheme}://, which is not a Ticketing scheme")
      end
      refuse('the URL has a query or a fragment') if rest.match?(/[?#]/n)
      return [[unix_endpoint(rest)], false] if scheme == 'ticketing+unix'

      [endpoints(rest, scheme), scheme == 'ticketings']
    end

    # Parses `host:port` or `[v6]:port`, returning nil if the text is invalid. The port is required
    # unless a default is given.
    def address(text, default_port = nil)
      v6, name, port = text.b.match(ADDRESS)&.captures
      return nil unless v6 || name
      return nil if v6 && !ipv6?(v6)

      port = port ? port.to_i : default_port
      Endpoint.new(v6 || name, port) if port&.between?(1, 65_535)
    end

    def ipv6?(text)
      IPAddr.new(text).ipv6?
    rescue IPAddr::Error
      false
    end

    def trimmed(url)
      text = url.b.strip.delete_prefix("\ufeff".b).strip
      raise InvalidArgumentError, 'the URL is in quotes: remove them' if text.match?(QUOTE)

      text
    end

    def endpoints(rest, scheme)
      if rest.include?('@')
        raise InvalidArgumentError, 'the URL contains a user or password: set the secret with the option ' \
                                    'secret: or in TICKETING_SECRET'
      end
      parts = rest.empty? ? [''] : rest.split(',', -1).each_with_index.map { |part, at| bare(part.strip, at, scheme) }
      refuse('the URL has a path') if parts.any? { |part| part.include?('/') }
      parts.each_with_index.map { |part, at| address(part, Constants::DEFAULT_PORT) || bad_address(part, at) }.uniq
    end

    # Returns an address without its repeated scheme and its final slash.
    def bare(part, index, scheme)
      schedule_reconnect, address = part.match(WITH_SCHEME)&.captures if index.positive?
      return (address || part).delete_suffix('/').strip if schedule_reconnect.nil? || schedule_reconnect.casecmp?(scheme)

      raise InvalidArgumentError, "the URL mixes schemes: address #{index + 1} must begin with #{scheme}:// like the " \
                                  'first, or have no scheme'
    end

    def bad_address(part, index)
      host = part[/\A[^:]*/n]
      named = host.match?(HOST) ? " (#{host})" : ''
      raise InvalidArgumentError, "address #{index + 1} of the URL#{named} #{fault_of(part)}"
    end

    def fault_of(part)
      return 'is empty: it must be host:port' if part.empty?
      return 'contains white space: separate addresses with commas' if part.match?(/\s/n)

      hint = ' (write IPv6 addresses in brackets)' if part.count(':') > 1 || part.include?('[')
      "is not host:port with a port from 1 to 65535#{hint}"
    end

    def unix_endpoint(rest)
      if rest.start_with?('~', '$')
        raise InvalidArgumentError, "nothing expanded the #{rest[0]} in the URL: write the socket's full path"
      end

      path = rest.gsub(/%(\h\h)/n) { Regexp.last_match(1).hex.chr }
      return Endpoint.new(nil, nil, path) if path.match?(%r{\A/[^\0]+\z}n) && !rest.match?(/%(?!\h\h)/n)

      raise InvalidArgumentError, 'the URL has no absolute path: use ticketing+unix:///path'
    end

    def refuse(problem)
      raise InvalidArgumentError, "#{problem}: use #{FORMS}"
    end
  end
end
