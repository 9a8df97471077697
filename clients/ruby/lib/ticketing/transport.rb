# frozen_string_literal: true

require 'io/wait'
require 'socket'

module Ticketing
  # A connection, consisting of a socket and an optional TLS layer.
  class Stream
    READ_BYTES = 32 * 1024
    NOTHING = ''.b.freeze
    private_constant :READ_BYTES, :NOTHING

    # The socket, for `IO.select`.
    attr_reader :socket
    # The bytes that {#flush} has yet to write.
    attr_accessor :unsent

    def initialize(socket, tls = nil)
      @socket = socket
      @tls = tls
      @io = tls || socket
      @unsent = NOTHING
      @buffer = String.new(capacity: READ_BYTES)
    end

    # Returns the received bytes, or nil at the end of the stream. The result is valid only until
    # the next call. If the read would block, returns `:wait_readable` or `:wait_writable`.
    def read
      @io.read_nonblock(READ_BYTES, @buffer, exception: false)
    end

    # Writes as much as the socket takes. A failure is not reported until the next read, because a
    # final message from the server may still be waiting to be read.
    def flush
      return if @unsent.empty?

      written = @io.write_nonblock(@unsent, exception: false)
      return if written.is_a?(Symbol)

      @unsent = written == @unsent.bytesize ? NOTHING : @unsent.byteslice(written..)
    rescue *Transport::FAILURES
      @unsent = NOTHING
    end

    # Whether the TLS layer has buffered decrypted bytes, which `IO.select` can't detect.
    def pending?
      @tls&.pending&.positive?
    end

    # Shuts the connection down, even if a forked child still has a copy of the socket.
    def close
      @socket.shutdown
    rescue SystemCallError, IOError
      nil # The other side got there first.
    ensure
      close_descriptor
    end

    # Closes this process's copy of the socket without shutting the connection down.
    def close_descriptor
      @socket.close
    end
  end

  # Opens connections.
  class Transport
    # It also ends a connection to a live server that has paused reading, so it must be long.
    USER_TIMEOUT_MS = 120_000
    private_constant :USER_TIMEOUT_MS

    # The exceptions that a connection can raise.
    FAILURES = [SystemCallError, SocketError, IOError, OpenSSL::SSL::SSLError].freeze

    attr_reader :tls

    # Creates a transport, which uses TLS if it is given a Tls.
    def initialize(tls = nil)
      @tls = tls
    end

    # Returns the IP addresses of a host name.
    def resolve(host)
      Addrinfo.getaddrinfo(host, nil, nil, :STREAM).map(&:ip_address)
    end

    # Connects to an endpoint, or to one of its host name's addresses. `Addrinfo#connect` is not
    # used, because it leaks the socket if its thread is killed.
    def open(endpoint, address = nil, deadline_ns = nil)
      target = endpoint.path ? Addrinfo.unix(endpoint.path) : Addrinfo.tcp(address || endpoint.host, endpoint.port)
      socket = Socket.new(target.afamily, :STREAM)
      if socket.connect_nonblock(target, exception: false) == :wait_writable
        wait(socket, :wait_writable, deadline_ns)
        socket.connect_nonblock(target, exception: false) # Raises the error if there was one.
      end
      prepare(socket) unless endpoint.path
      stream = Stream.new(socket, @tls&.start(socket, endpoint.host) { |event| wait(socket, event, deadline_ns) })
    ensure
      socket&.close unless stream
    end

    # Returns a human-readable description of a connection error, with a troubleshooting hint if one
    # is available.
    def explain(error)
      case error
      when Errno::ECONNREFUSED then 'connection refused (is a server running there?)'
      when Errno::ENOENT then 'no such socket (is a server running there?)'
      when Errno::ETIMEDOUT then 'no answer in time'
      when EOFError then "the server closed the connection#{certificate_hint}"
      when Errno::ECONNRESET then "#{error.message}#{certificate_hint}"
      when OpenSSL::SSL::SSLError then explain_tls(error)
      when SocketError then "the name can't be resolved: #{error.message} (check the URL)"
      else error.message
      end
    end

    private

    def wait(socket, event, deadline_ns)
      seconds = deadline_ns && ([deadline_ns - Clock.now_ns, 0].max / 1e9)
      raise Errno::ETIMEDOUT unless socket.public_send(event, seconds)
    end

    def prepare(socket)
      try_option(socket, :NODELAY, true)
      try_option(socket, Socket::TCP_USER_TIMEOUT, USER_TIMEOUT_MS) if Socket.const_defined?(:TCP_USER_TIMEOUT)
    end

    def try_option(socket, name, value)
      socket.setsockopt(:TCP, name, value)
    rescue SystemCallError
      nil # Some kernels refuse an option, and the client works without it.
    end

    def certificate_hint
      @tls ? ' (if it asks for a certificate, set one with the option tls:)' : ''
    end

    def explain_tls(error)
      if error.message.match?(/certificate verify failed|hostname/)
        "the server's certificate is not trusted: #{error.message}#{how_to_trust(error.message)}"
      else
        "TLS failed: #{error.message} (does the port speak TLS?)#{certificate_hint}"
      end
    end

    # Suggests a fix for a rejected certificate, if a client option can solve the problem. The
    # problem is identified from the error message, because OpenSSL's exception has no error code.
    def how_to_trust(reason)
      case reason
      when /hostname|IP address/
        ' (use a name from the certificate in the URL, or give one as server_name in the option tls:)'
      when /issuer|self.signed|first certificate/ then ' (set its authority in TICKETING_CA_FILE or the option tls:)'
      else ''
      end
    end
  end
end
