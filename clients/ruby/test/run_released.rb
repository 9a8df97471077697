# frozen_string_literal: true

# Runs the releases' examples, and their programs in `released/`, with today's client.
# Usage: ruby run_released.rb CLONE COMMIT [CLONE COMMIT]..., where each program is named after its COMMIT

CLONES, COMMITS = ARGV.shift(ARGV.size).each_slice(2).to_a.transpose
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
    examples = CLONES.map { |clone| Dir[File.join(clone, 'clients/ruby/examples/**/*.rb')] }
    examples.each { |found| refute_empty found }
    examples.flatten.uniq { |example| File.read(example) }.each { |example| assert_runs(example) }
  end

  def test_the_programs
    COMMITS.uniq.each { |commit| assert_runs(File.join(__dir__, 'released', "#{commit}.rb")) }
  end
end
