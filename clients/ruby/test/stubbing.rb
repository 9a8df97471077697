# frozen_string_literal: true

# Replaces methods in tests. Minitest 6, which comes with Ruby 4.0, has no `minitest/mock`.
module Stubbing
  # During the block, the method calls `replacement` if that is a Proc, and otherwise returns it.
  def with_stub(object, name, replacement)
    methods = object.singleton_class
    original = methods.instance_method(name)
    redefine(methods, name, proc { |*arguments| replacement.is_a?(Proc) ? replacement.call(*arguments) : replacement })
    yield
  ensure
    original.owner == methods ? redefine(methods, name, original) : methods.remove_method(name)
  end

  private

  def redefine(methods, name, body)
    methods.alias_method(name, name) # Ruby doesn't warn about redefining a method that has an alias.
    methods.define_method(name, body)
  end
end
