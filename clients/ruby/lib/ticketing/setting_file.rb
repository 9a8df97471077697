# frozen_string_literal: true

module Ticketing
  # A file that is read again for each new connection, unless it is a pipe or a device.
  class SettingFile
    attr_reader :path

    # `name` is the option or variable that names the file.
    def initialize(name, path, bytes_max)
      @description = "#{name} #{Arguments.shown(path)}"
      @path = File.absolute_path(path) # The program may change its directory.
      @regular = File.file?(path)
      @bytes_max = bytes_max
    end

    def regular?
      @regular
    end

    # Returns the content. Raises InvalidArgumentError if it is too large.
    def read
      return @read ||= content unless @regular
      # A pipe that has taken the file's place could block forever.
      raise InvalidArgumentError, "#{self} is not a file" if File.exist?(@path) && !File.file?(@path)

      content
    end

    # Says why a system call failed for this file, and points out a `~` or `$HOME` in its path.
    def explain(error)
      text = error.class.new.message
      word, rest = @path.scrub.match(%r{[/\\](~|\$HOME|\$\{HOME\})([/\\].*|\z)})&.captures if error.is_a?(Errno::ENOENT)
      return text unless word

      full = (Options.variable('HOME') || '/home/USER').b + rest.b
      "#{text}; nothing expanded #{word}, so write the full path, such as #{Arguments.shown(full.force_encoding('UTF-8'))}"
    end

    def to_s
      @description
    end

    # Error reports show variables, so the content is left out.
    alias inspect to_s

    private

    def content
      data = File.binread(@path, @bytes_max + 1) || ''.b
      raise InvalidArgumentError, "#{self} is larger than #{@bytes_max >> 20} MiB" if data.bytesize > @bytes_max

      data
    end
  end
end
