# frozen_string_literal: true

# Runs a release's examples, and its program in `released/`, with today's client.
# Usage: ruby run_released.rb CLONE COMMIT, where the program is named after COMMIT

CLONE, COMMIT = ARGV.shift(2)
require_relative 'helper'
require 'open3'

# Runs each program in its own process.
class ReleasedTest < Minitest::Test
  def assert_runs(program)
    printed, status = Open3.capture2e({ 'TICKETING_URL' => TestServer.shared.url },
                                      RbConfig.ruby, '-I', File.expand_path('../lib', __dir__), program)
    assert_predicate status, :success?, printed
  end

  def test_the_examples
    examples = Dir[File.join(CLONE, 'clients/ruby/examples/**/*.rb')]
    refute_empty examples
    examples.each { |example| assert_runs(example) }
  end

  def test_the_program
    assert_runs(File.join(__dir__, 'released', "#{COMMIT}.rb"))
  end
end
