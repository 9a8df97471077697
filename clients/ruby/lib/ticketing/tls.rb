# frozen_string_literal: true

require 'openssl'

module Ticketing
  # The TLS settings, which start a TLS session and verify the server.
  class Tls
    include Opaque

    VARIABLES = { ca_file: 'TICKETING_CA_FILE', cert_file: 'TICKETING_CLIENT_CERT_FILE',
                  key_file: 'TICKETING_CLIENT_KEY_FILE' }.freeze
    OPTIONS = [*VARIABLES.keys, :server_name, :verify].freeze
    # A file's content, and the store, certificates or key that it holds.
    Loaded = Struct.new(:data, :value)
    # OpenSSL drops a byte order mark only at the start of a file, or right after a block.
    HIDDEN_BLOCK = /(?<!\A|-----\n|-----\r\n)\xef\xbb\xbf-----BEGIN /n
    private_constant :VARIABLES, :OPTIONS, :Loaded, :HIDDEN_BLOCK

    # Checks the `tls:` option, including that its files can be used.
    def initialize(option)
      @context = option if option.is_a?(OpenSSL::SSL::SSLContext)
      given = @context ? {} : checked(option || {})
      @files = files(given)
      @server_name = given[:server_name].to_s.strip
      @verify = Arguments.optional_flag('verify', given[:verify]) != false
      use(@files.to_h { |name, _| [name, load(name)] })
    end

    # Reads the files again, so that a renewed certificate is used for the next connection. Raises
    # InvalidArgumentError if a file can't be used, which doesn't keep the others from being renewed.
    def read_again
      failure = nil
      loaded = @loaded.to_h do |name, last|
        [name, load(name, last)]
      rescue InvalidArgumentError => e
        failure ||= e
        [name, last]
      end
      use(loaded) unless loaded.all? { |name, found| found.equal?(@loaded[name]) }
      raise failure if failure
    end

    # Performs the handshake on a connected socket, and returns the TLS socket. The block must wait
    # for `:wait_readable` or `:wait_writable`.
    def start(socket, host)
      name = @server_name.empty? ? host : @server_name
      tls = OpenSSL::SSL::SSLSocket.new(socket, @context || @own_context)
      tls.hostname = name unless name.match?(/\A[\d.]+\z|:/) # SNI doesn't allow IP addresses, in any notation.
      while (wait = tls.connect_nonblock(exception: false)).is_a?(Symbol)
        yield wait
      end
      return tls unless @verify

      verify_chain(tls) if @context && !context_verifies?
      tls.post_connection_check(name)
      tls
    end

    private

    def checked(option)
      return option if option.is_a?(Hash) && (option.keys - OPTIONS).empty?

      got = option.is_a?(Hash) ? (option.keys - OPTIONS).map(&:inspect).join(', ') : option.class
      raise InvalidArgumentError, "tls: takes an OpenSSL::SSL::SSLContext, or a Hash with #{OPTIONS.join(', ')} (got #{got})"
    end

    # Returns the files that are used, by option. A program's own context needs at most the CA file.
    def files(given)
      found = VARIABLES.to_h { |name, variable| [name, file(name, given[name], variable)] }.compact
      return borrows_authorities? ? found.slice(:ca_file) : {} if @context

      cert, key = found.values_at(:cert_file, :key_file)
      raise InvalidArgumentError, "#{key} is set, but there is no certificate file" if key && !cert

      found[:key_file] = cert if cert && (key.nil? || key.path == cert.path)
      found
    end

    def file(name, given, variable)
      path = given && File.path(given)
      return SettingFile.new("tls: #{name}", path, Constants::TLS_FILE_BYTES_MAX) unless path.nil? || path.empty?

      path = Options.variable(variable)
      SettingFile.new(variable, path, Constants::TLS_FILE_BYTES_MAX) if path
    rescue TypeError, ArgumentError
      raise InvalidArgumentError, "tls: #{name} must be a path (got #{given.class})"
    end

    # Runs a block that uses these files. Any error names them.
    def using(*files)
      yield
    rescue SystemCallError, OpenSSL::OpenSSLError, ArgumentError => e
      why = e.is_a?(SystemCallError) ? files.first.explain(e) : e.message
      raise InvalidArgumentError, "#{files.uniq.join(' with ')} can't be used: #{why}"
    end

    # Reads and parses a file. Returns `last` if its content is the same.
    def load(name, last = nil)
      file = @files[name]
      using(file) do
        data = file.read
        # Without a password, OpenSSL would ask for one on the terminal during a reconnect.
        data == last&.data ? last : Loaded.new(data, parse(name, data, last && ''))
      end
    end

    def parse(name, data, password)
      # OpenSSL would skip a part of such a file. One without a block may be in DER format.
      fault = encoding_fault(data) if data.include?('-----BEGIN ')
      raise InvalidArgumentError, "#{@files[name]} #{fault}" if fault

      case name
      when :ca_file then store(@files[name], data)
      when :cert_file then OpenSSL::X509::Certificate.load(data)
      else OpenSSL::PKey.read(data, password)
      end
    rescue OpenSSL::OpenSSLError
      fault = encoding_fault(data) || indentation_fault(data)
      fault ? raise(InvalidArgumentError, "#{@files[name]} #{fault}") : raise
    end

    def encoding_fault(data)
      return 'contains NUL; save the file as UTF-8 in PEM format' if data.include?("\0")

      'has a byte order mark that would hide a block; remove the mark' if data.match?(HIDDEN_BLOCK)
    end

    def indentation_fault(data)
      'is indented: remove the white space before each line' if data.match?(/^[ \t]+-----(BEGIN|END) /n)
    end

    def use(loaded)
      @own_context = new_context(*loaded.transform_values(&:value).values_at(*VARIABLES.keys)) unless @context
      @loaded = loaded
    end

    def new_context(cert_store, (certificate, *chain), key)
      context = OpenSSL::SSL::SSLContext.new
      # `start` checks the name, because OpenSSL's own check doesn't cover IP addresses.
      context.set_params(min_version: OpenSSL::SSL::TLS1_2_VERSION, verify_hostname: false, **{ cert_store: }.compact)
      context.verify_mode = @verify ? OpenSSL::SSL::VERIFY_PEER : OpenSSL::SSL::VERIFY_NONE
      using(*@files.values_at(:cert_file, :key_file)) { context.add_certificate(certificate, key, chain) } if key
      context
    end

    # Returns the authorities of a CA file, or else the system's.
    def store(file = nil, data = nil)
      store = OpenSSL::X509::Store.new
      store.purpose = OpenSSL::X509::PURPOSE_SSL_SERVER
      if file.nil? then store.set_default_paths
      elsif file.regular? then store.add_file(file.path) # Only this way reads a TRUSTED CERTIFICATE.
      else
        OpenSSL::X509::Certificate.load(data).each { |certificate| store.add_cert(certificate) }
      end
      store
    end

    # `SSLContext.new` has VERIFY_NONE, so that mode doesn't show that the program chose it.
    def context_verifies?
      @context.verify_mode.to_i.anybits?(OpenSSL::SSL::VERIFY_PEER)
    end

    def borrows_authorities?
      !(context_verifies? || @context.ca_file || @context.ca_path || @context.cert_store)
    end

    # Verifies the certificate for a context that doesn't. OpenSSL records its verdict in any mode.
    def verify_chain(tls)
      verdict = tls.verify_result
      reason = "its issuer is unknown, or it is not valid (OpenSSL error #{verdict})"
      if borrows_authorities? && tls.peer_cert
        authorities = @loaded[:ca_file]&.value || store
        authorities.verify(tls.peer_cert, tls.peer_cert_chain)
        verdict = authorities.error
        reason = authorities.error_string
      end
      raise OpenSSL::SSL::SSLError, "certificate verify failed (#{reason})" unless verdict == OpenSSL::X509::V_OK
    end
  end
end
