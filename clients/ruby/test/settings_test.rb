# frozen_string_literal: true

require_relative 'helper'
require 'pathname'

module Ticketing
  # Tests variables and secret files.
  class SettingsTest < Minitest::Test
    include Connecting

    CASES = File.readlines(File.expand_path('../../../spec/secret-files.txt', __dir__), chomp: true).grep(/\A[^#]/)

    def settings(variables, **options)
      with_variables(variables) { Options.new(nil, **options).settings }
    end

    # REQ-URL-SECRETFILE
    def test_secret_files_are_parsed_as_the_shared_cases_specify
      refute_empty CASES
      Dir.mktmpdir do |folder|
        path = File.join(folder, 'secrets')
        CASES.map { |line| line.split("\t") }.each do |id, content, result, expected, cause|
          File.binwrite(path, [content.delete('-')].pack('H*'))
          read = -> { settings({ 'TICKETING_SECRET_FILE' => path }).secret.unpack1('H*') }
          next assert_equal(expected, read.call, id) if result == 'ok'

          message = assert_raises(InvalidArgumentError, id, &read).message
          place = expected == '0' ? path.inspect : "#{path.inspect}, line #{expected}"
          assert_includes message, "#{place}: #{SecretFile::CAUSES.fetch(cause)}", id
          refute_includes message, '0123456789', id
        end
      end
    end

    # REQ-URL-SECRET
    def test_the_secret_comes_from_the_option_then_the_variable_then_the_file
      variables = { 'TICKETING_SECRET' => ' variable ', 'TICKETING_SECRET_FILE' => '/no/such/file' }
      assert_equal 'option', settings(variables, secret: 'option').secret
      assert_equal ' variable ', settings(variables).secret
      error = assert_raises(InvalidArgumentError) { settings(variables.merge('TICKETING_SECRET' => '')) }
      assert_match %r{TICKETING_SECRET_FILE "/no/such/file"}, error.message
      assert_instance_of Errno::ENOENT, error.cause
    end

    # REQ-URL-SECRETAGAIN
    def test_a_relative_path_survives_a_change_of_directory
      Dir.mktmpdir do |folder|
        File.write(path = File.join(folder, 'secrets'), 'old')
        file = Dir.chdir(folder) { SecretFile.new('secrets') }
        File.write(path, 'new')
        file.read_again
        assert_equal 'new', file.secret
      end
    end

    # REQ-URL-SPACE REQ-URL-EMPTY
    def test_variables_are_trimmed_and_empty_ones_ignored
      found = settings({ 'TICKETING_URL' => " ticketing://a:1 , b:2\r", 'TICKETING_NAME' => "web\r" })
      assert_equal [%w[a:1 b:2], "web;ruby/#{VERSION}"], [found.endpoints.map(&:to_s), found.label]
      found = settings({ 'TICKETING_URL' => '', 'TICKETING_NAME' => '', 'TICKETING_SECRET_FILE' => ' ' })
      assert_equal ['127.0.0.1:5225'], found.endpoints.map(&:to_s)
      assert_includes found.label, ":#{Process.pid};"
    end

    def test_an_option_that_would_be_misread_or_dropped_is_refused
      [{ auto_extend: 'false' }, { lazy: 'false' }, { release_on_close: 'false' },
       { wait_timeout: false }, { logger: $stdout }, { on_event: :log }, { connect_for: 5, lazy: true }].each do |options|
        error = assert_raises(InvalidArgumentError, options.inspect) { Options.new('ticketing://a', **options) }
        assert_match(/\A#{options.keys.first} /, error.message)
      end
      error = assert_raises(InvalidArgumentError) { Options.new('ticketings://a', tls: { verify: 'false' }) }
      assert_equal 'verify must be true or false (got "false")', error.message
    end

    def test_a_url_of_another_class_is_refused_as_such
      error = assert_raises(InvalidArgumentError) { Options.new(URI('ticketing://a')) }
      assert_match(/must be a String \(got URI::Generic\)/, error.message)
    end

    def test_only_an_ipv6_address_is_told_to_use_brackets
      { 'a:1 b:2' => /white space/, 'a:1,' => /is empty/, 'a:0' => /65535\z/, '::1' => /brackets/ }.each do |rest, text|
        assert_match text, assert_raises(InvalidArgumentError) { Urls.parse("ticketing://#{rest}") }.message
      end
    end
  end
end
