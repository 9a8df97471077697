# frozen_string_literal: true

module Ticketing
  # Tells why a block was left without a value or an exception.
  #
  # After `return` or `break`, the program carries on as if the work had succeeded, so a loss must be
  # raised. But raising from `ensure` would cancel the kill of a thread, or a `throw`, which is how
  # `Timeout` works before Ruby 3.3.
  module Unwinding
    # The instruction to which `return` and `break` are compiled in a block.
    JUMP = /\b\d{4} throw +[12]\b/
    private_constant :JUMP

    module_function

    # Returns whether the thread is being killed, or the block was probably left by a `throw`.
    #
    # Ruby doesn't tell `ensure` about a `throw`. It needs a `catch` further up, and it is the only
    # way out of a block that contains no `return` or `break`.
    def interrupted?(block)
      return true if killed?

      catches = caller_locations.select { |frame| frame.base_label == 'catch' }
      return false if catches.empty?

      catches.any? { |frame| frame.path&.end_with?('/timeout.rb') } || !jumps?(block)
    end

    def killed?
      Thread.current.status == 'aborting'
    end

    def jumps?(block)
      defined?(RubyVM::InstructionSequence) && RubyVM::InstructionSequence.of(block)&.disasm&.b&.match?(JUMP)
    end
  end
end
