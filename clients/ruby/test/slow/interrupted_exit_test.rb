# frozen_string_literal: true

require_relative '../helper'

module Ticketing
  # REQ-SHUT-EXIT REQ-STOP-CLEAN: a program that gets a signal at any step exits, and leaves its key free.
  class InterruptedExitTest < Minitest::Test
    include Connecting

    def test_a_program_that_connects_for_a_job
      assert_exits_after_every_step('job')
    end

    def test_a_program_that_is_already_exiting
      assert_exits_after_every_step('exit')
    end
  end
end
