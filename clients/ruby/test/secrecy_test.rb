# frozen_string_literal: true

require_relative 'helper'
require 'pp' # rubocop:disable Lint/RedundantRequireStatement
require 'yaml'

module Ticketing
  # Tests that the secret stays out of logs and error reports.
  class SecrecyTest < Minitest::Test
    include Connecting

    SECRET = 'keep-this-private'
    CALLERS = %r{/lib/ticketing(/(client|driver|call|ticket|exit_waits))?\.rb\z}

    def test_yaml_has_only_the_summary_of_a_client_or_a_ticket
      connect(lazy: true, secret: SECRET) { |client| assert_equal "---\nclosed: false\n", client.to_yaml }
      connect do |client|
        client.acquire(name) { |ticket| assert_equal ticket.as_json, YAML.safe_load(ticket.to_yaml, aliases: true) }
      end
    end

    # Error reporters can list the variables of the frame that raises.
    def test_the_frame_that_raises_has_no_variable_with_the_secret
      [{}, { lease: -1 }, { secret: "#{SECRET}\n" }, { secret: SECRET * 1000 }, { secret: SECRET.to_sym }].each do |options|
        frames = []
        TracePoint.new(:raise) { |point| frames << point.binding }.enable(target_thread: Thread.current) do
          assert_raises(Error) { connect(secret: SECRET, **options) }
        end
        refute_empty frames
        frames.each do |frame|
          assert_empty(frame.local_variables.select { |local| frame.local_variable_get(local).inspect.include?(SECRET) })
        end
      end
    end

    # Error pages and debuggers show the variables of every frame.
    def test_the_frames_around_a_block_show_no_secret
      with_protected_server do |server, file|
        assert_empty(leaks_around_a_block(server, secret: SECRET))
        assert_empty(with_variables('TICKETING_SECRET_FILE' => file) { leaks_around_a_block(server) })
      end
    end

    def test_the_tls_settings_show_no_private_key
      Dir.mktmpdir do |folder|
        key = OpenSSL::PKey::EC.generate('prime256v1')
        File.write(cert_file = File.join(folder, 'client.pem'), self_signed(key).to_pem + key.to_pem)
        transport = Transport.new(Tls.new({ cert_file: }))
        refute_includes transport.inspect + transport.pretty_inspect, 'PRIVATE KEY'
      end
    end

    private

    def self_signed(key)
      certificate = OpenSSL::X509::Certificate.new
      certificate.public_key = key
      certificate.not_before = certificate.not_after = Time.now
      certificate.sign(key, 'SHA256')
    end

    def with_protected_server
      Dir.mktmpdir do |folder|
        File.write(file = File.join(folder, 'secret'), SECRET, perm: 0o600)
        server = TestServer.new('--secret-file', file)
        yield server, file
      ensure
        server&.kill
      end
    end

    # Names the variables that show the secret, in the library's frames around a block and in those
    # that acquire and release its ticket.
    def leaks_around_a_block(server, **options)
      frames = []
      trace = TracePoint.new(:call, :b_call) { |point| frames << point.binding if point.path.match?(CALLERS) }
      trace.enable(target_thread: Thread.current)
      connect(server, **options) do |client|
        during = client.acquire(name) { frames.dup.flat_map { |frame| leaks_in(frame) } }
        assert_raises(IOError) { client.acquire(name) { raise IOError } }
        trace.disable
        assert_includes frames.map(&:receiver), Ticketing
        during | frames.flat_map { |frame| leaks_in(frame) }
      end
    ensure
      trace.disable
    end

    def leaks_in(frame)
      owner = frame.receiver
      values = frame.local_variables.to_h { |local| [local, frame.local_variable_get(local)] }
      owner.instance_variables.each { |field| values[field] = owner.instance_variable_get(field) }
      shown = values.merge(self: owner).select { |_, value| "#{value.inspect} #{value.pretty_inspect}".include?(SECRET) }
      shown.keys.map { |variable| "#{variable} in #{File.basename(frame.source_location.first)}" }
    end
  end
end
