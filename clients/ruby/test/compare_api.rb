# frozen_string_literal: true

# Fails if the public API of a released version has been changed or removed.
# Usage: ruby compare_api.rb FOLDER_OF_THE_RELEASED_GEM

require 'json'

# Lists the calls that a method accepts. More required arguments would remove one of the lines.
def calls(name, method)
  parameters = method.parameters.group_by(&:first).transform_values { |found| found.map(&:last) }
  required, optional, keywords, required_keywords = %i[req opt key keyreq].map { |kind| parameters.fetch(kind, []) }
  most = parameters.key?(:rest) ? 9 : required.size + optional.size
  [*(required.size..most).map { |count| "#{name} with #{count} arguments and the keywords #{required_keywords}" },
   *keywords.map { |keyword| "#{name} with #{keyword}:" }]
end

def describe(scope)
  methods = scope.public_instance_methods(false).to_h { |name| ["#{scope}##{name}", scope.instance_method(name)] }
  scope.singleton_methods(false).each { |name| methods["#{scope}.#{name}"] = scope.method(name) }
  methods["#{scope}.new"] = scope.instance_method(:initialize) if scope.is_a?(Class)
  inner = scope.constants(false).flat_map do |name|
    value = scope.const_get(name)
    ["#{scope}::#{name}", *(describe(value) if value.is_a?(Module))]
  end
  [*scope.ancestors.map { |parent| "#{scope} is a #{parent}" }, *methods.flat_map { |pair| calls(*pair) }, *inner]
end

# Loads a version of the gem in a child process, and returns its API.
def api(folder)
  IO.popen('-') do |child|
    next JSON.parse(child.read) if child

    $LOAD_PATH.unshift(File.expand_path('lib', folder))
    require 'ticketing/testing'
    options = Ticketing.const_get(:Options).instance_method(:initialize)
    puts JSON.generate(describe(Ticketing) + calls('Ticketing.connect', options))
  end
end

missing = api(ARGV.fetch(0)) - api(File.expand_path('..', __dir__))
missing.each { |line| puts "break: missing: #{line}" }
exit 3 if missing.any?
